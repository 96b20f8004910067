import { ExpressionTree } from "./ExpressionTree";
import { OperatorTable } from "./OperatorTable";
import type { Result } from "./result";
import { VectorMatching } from "./VectorMatching";

interface Props {
  /** A query that failed has no analysis, but its parts can be explained. */
  result: Pick<Result, "panel" | "time" | "ask" | "analysis">;
  onRun: (expr: string) => void;
}

/** Explains a query: the parts of the expression with their number of series, their matching, and the cost of each operator. */
export function ExplainView({ result: { panel, time, ask, analysis }, onRun }: Props) {
  const [expr = ""] = panel.exprs;
  return (
    <div class="stack">
      <ExpressionTree expr={expr} time={time} ask={ask} onRun={onRun} />
      <VectorMatching key={expr} source={expr} time={time} ask={ask} onRun={onRun} />
      {analysis && <OperatorTable root={analysis} />}
    </div>
  );
}
