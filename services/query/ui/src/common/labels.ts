import type { Labels } from "../api/types";

/** Returns a copy of the labels without those that have the given names. */
export const withoutLabels = (labels: Labels, ...names: string[]): Labels =>
  Object.fromEntries(Object.entries(labels).filter(([name]) => !names.includes(name)));
