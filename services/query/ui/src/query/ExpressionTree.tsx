import { useEffect, useState } from "preact/hooks";
import { treeOf } from "./expression";
import type { Requests } from "./request";

/** Runs a `count(…)` query. Returns `–` for parts of an expression that do not return series. */
async function countSeries(ask: Requests["ask"], query: string, time: number, signal: AbortSignal): Promise<string> {
  try {
    const { data } = await ask("query", { query, time: time / 1_000 }, signal);
    const [first] = data.resultType === "vector" ? data.result : [];
    return first?.value ? Number(first.value[1]).toLocaleString("en") : "0";
  } catch {
    return "–";
  }
}

interface Props {
  expr: string;
  ask: Requests["ask"];
  /** Evaluation time, in ms. */
  time: number;
  onRun: (expr: string) => void;
}

/** The parts of an expression, each with its number of series. */
export function ExpressionTree({ expr, time, ask, onRun }: Props) {
  const parts = treeOf(expr);
  const [counts, setCounts] = useState<Record<string, string>>({});
  useEffect(() => {
    const controller = new AbortController();
    setCounts({});
    const queries = [...new Set(parts.flatMap((part) => part.countQuery ?? []))];
    void (async () => {
      // One at a time, to leave capacity for other users.
      for (const query of queries) {
        const count = await countSeries(ask, query, time, controller.signal);
        if (controller.signal.aborted) return;
        setCounts((all) => ({ ...all, [query]: count }));
      }
    })();
    return () => controller.abort();
  }, [expr, time, ask]);
  return (
    <div class="scroll">
      <table data-tree>
        <thead>
          <tr>
            <th>Expression</th>
            <th class="num">Series</th>
          </tr>
        </thead>
        <tbody>
          {parts.map(({ text, depth, countQuery }, i) => (
            <tr key={i}>
              <td class="mono" style={{ paddingLeft: `${8 + depth * 22}px` }}>
                <button type="button" class="plain" title="Run this part" onClick={() => onRun(text)}>
                  {text}
                </button>
              </td>
              <td class="num">{countQuery ? (counts[countQuery] ?? "…") : ""}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
