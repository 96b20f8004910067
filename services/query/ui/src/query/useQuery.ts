import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError } from "../api/client";
import { evaluate } from "./evaluate";
import { keyOf, type QueryContext } from "./request";
import type { Result } from "./result";
import type { Panel } from "./url";

export type Phase = "idle" | "running" | "done" | "failed" | "cancelled";

interface State {
  phase: Phase;
  /** Start of the request, in ms. */
  since: number;
  /** The last result. It may belong to an earlier expression: see `isCurrent`. */
  result?: Result;
  error?: Error;
}

export interface QueryState extends State {
  cancel: () => void;
}

/** Runs the query of a panel whenever the panel or `round` changes. `contextOf` is called when the request starts. */
export function useQuery(panel: Panel, round: number, contextOf: () => Omit<QueryContext, "now">): QueryState {
  const [state, setState] = useState<State>({ phase: "idle", since: 0 });
  const running = useRef<AbortController>(null);
  const isEmpty = panel.exprs.every((expr) => !expr.trim());
  useEffect(() => {
    if (isEmpty) {
      setState({ phase: "idle", since: 0 });
      return;
    }
    const controller = new AbortController();
    running.current = controller;
    const now = Date.now();
    setState(({ result }) => ({ phase: "running", since: now, result }));
    evaluate(panel, { ...contextOf(), now }, controller.signal).then(
      (result) => !controller.signal.aborted && setState({ phase: "done", since: now, result }),
      (error: Error) => {
        if (controller.signal.aborted) return;
        const isCancelled = error instanceof ApiError && error.kind === "canceled";
        setState(({ result }) => ({ phase: isCancelled ? "cancelled" : "failed", since: now, result, error }));
      },
    );
    return () => controller.abort();
  }, [keyOf(panel), round]);
  const cancel = () => {
    running.current?.abort();
    setState(({ since, result }) => ({ phase: "cancelled", since, result }));
  };
  return { ...state, cancel };
}

/** Tells whether a result belongs to a panel, even if it is being refreshed. */
export const isResultOf = (result: Result | undefined, panel: Panel): boolean =>
  result !== undefined && keyOf(result.panel) === keyOf(panel);

/** Tells whether the last request has succeeded and belongs to the panel. */
export const isCurrent = ({ phase, result }: State, panel: Panel): boolean =>
  phase === "done" && isResultOf(result, panel);
