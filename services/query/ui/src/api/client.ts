/** Client for the HTTP API of the service that serves this page. */

/** Path prefix of the service as the browser sees it, with a trailing slash. Works because every page is one level deep. */
export const base = new URL(".", globalThis.location?.href ?? "http://localhost/").pathname;

export type Params = Record<string, string | number | boolean | string[] | undefined>;

export interface ApiResponse<T> {
  data: T;
  warnings: string[];
  infos: string[];
  /** False if any endpoint that should have contributed data did not. */
  complete: boolean;
  /** Time from the request to the last byte, in ms. */
  millis: number;
  /** The response body as received. */
  text: string;
}

type ResponseBody<T> =
  | { status: "success"; data: T; warnings?: string[]; infos?: string[] }
  | { status?: "error"; errorType?: string; error?: string };

export class ApiError extends Error {
  constructor(
    /** `errorType` of the API, or `offline`, `connection` or `proxy` if there was no API response. */
    readonly kind: string,
    message: string,
  ) {
    super(message);
  }
}

export interface Options<T> {
  signal?: AbortSignal;
  headers?: Record<string, string>;
  method?: "POST";
  /** The previous response. The same object is returned if the body has not changed, so that components can skip rendering. */
  previous?: ApiResponse<T>;
}

/** Longer queries are sent as a form, because proxies and servers limit the length of URLs. */
const MAX_URL_LENGTH = 2_000;

export function encode(params: Params): URLSearchParams {
  const search = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) {
    if (value === undefined) continue;
    for (const one of Array.isArray(value) ? value : [value]) search.append(name, String(one));
  }
  return search;
}

async function send(url: string, search: string, { signal, headers, method }: Options<unknown>): Promise<Response> {
  try {
    return await (method === "POST" || search.length > MAX_URL_LENGTH
      ? fetch(url, { method: "POST", body: new URLSearchParams(search), headers, signal })
      : fetch(search ? `${url}?${search}` : url, { headers, signal }));
  } catch (error) {
    if (signal?.aborted) throw error;
    if (!navigator.onLine) throw new ApiError("offline", "This browser is offline.");
    throw new ApiError("connection", `${window.location.host} does not respond.`);
  }
}

/** Calls `api/v1/{path}`. Throws an `ApiError` unless the API reports success. */
export async function callApi<T>(path: string, params: Params = {}, options: Options<T> = {}): Promise<ApiResponse<T>> {
  const start = performance.now();
  const response = await send(`${base}api/v1/${path}`, encode(params).toString(), options);
  const text = await response.text().catch((error: unknown) => {
    if (options.signal?.aborted) throw error;
    throw new ApiError("connection", `The connection to ${window.location.host} was interrupted.`);
  });
  const complete = response.headers.get("X-Farview-Complete") !== "false";
  const { previous } = options;
  if (response.ok && previous?.text === text && previous.complete === complete) return previous;
  let json;
  try {
    json = JSON.parse(text) as ResponseBody<T>;
  } catch {
    throw new ApiError("proxy", `HTTP ${response.status} with a body that is not from this API: ${text.slice(0, 200)}`);
  }
  if (json.status !== "success") {
    throw new ApiError(json.errorType ?? `HTTP ${response.status}`, json.error ?? "The server gave no reason.");
  }
  return {
    data: json.data,
    warnings: json.warnings ?? [],
    infos: json.infos ?? [],
    complete,
    millis: performance.now() - start,
    text,
  };
}
