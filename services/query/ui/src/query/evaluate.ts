/** Sends the requests of a panel. */

import { callApi } from "../api/client";
import type { QueryData } from "../api/types";
import { type QueryContext, requestsOf } from "./request";
import { type Result, resultOf } from "./result";
import type { Panel } from "./url";

export async function evaluate(panel: Panel, context: QueryContext, signal?: AbortSignal): Promise<Result> {
  const all = requestsOf(panel, context);
  const responses = await Promise.all(
    all.requests.map(({ path, params, headers }) => callApi<QueryData>(path, params, { headers, signal })),
  );
  return resultOf(panel, all, responses);
}
