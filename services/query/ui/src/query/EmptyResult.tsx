import type { Params } from "../api/client";
import { lacksData, useSources } from "../api/sources";
import { useLoad } from "../api/useLoad";
import { useSettings } from "../app/settings";
import { Spinner } from "../common/controls";
import { diagnose } from "./diagnose";
import type { Result } from "./result";
import type { Panel } from "./url";

/** Shown for a result without series, with the likely reason. */
export function EmptyResult({ result, change }: { result: Result; change: (change: Partial<Panel>) => void }) {
  const { zone } = useSettings();
  const hasEndpoints = useSources().verdict.state !== "none";
  const [expr = ""] = result.panel.exprs;
  const { value: hints, error } = useLoad(async (signal) => {
    const unknown = new Error("Some data are missing, so it is not known whether these series exist.");
    if (lacksData(result)) throw unknown;
    if (result.panel.stores.length)
      throw new Error("Only the endpoints that are selected in the options were queried.");
    return diagnose(expr, result.time, zone, async <T,>(path: string, params: Params) => {
      const response = await result.ask<T>(path, params, signal);
      if (lacksData(response)) throw unknown;
      return response.data;
    });
  }, result);
  if (!hasEndpoints) return null;
  return (
    <div class="stack" style={{ gap: "8px", padding: "16px 0" }} data-empty>
      <b>
        {lacksData(result) ? "No data from the sources that responded" : "No data for this expression at this time"}
      </b>
      {error && <p class="break">{error.message}</p>}
      {!hints && !error && (
        <p class="row dim">
          <Spinner /> Looking for the reason…
        </p>
      )}
      {hints?.map(({ text, fixes }) => (
        <p key={text} class="row break">
          {text}
          {fixes.map((fix) => (
            <button key={fix.label} type="button" class="small" onClick={() => change(fix.change)}>
              {fix.label}
            </button>
          ))}
        </p>
      ))}
    </div>
  );
}
