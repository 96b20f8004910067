/**
 * The service that this document comes from: `query`, `rule`, or `blocks` for compactors and other services with a bucket. The service
 * writes it into the document.
 */
export const service = globalThis.document?.querySelector<HTMLMetaElement>("meta[name=service]")?.content;

/** Only a query service has endpoints and evaluates queries. */
export const isQuery = service !== "blocks" && service !== "rule";
