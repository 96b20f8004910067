import { nameOf, useSources } from "../api/sources";
import type { Completeness, Gap } from "../api/types";
import classes from "./Gaps.module.css";
import { stripes } from "./gaps";
import type { Grid } from "./grid";

interface Props {
  gaps: Gap[];
  grid: Grid;
  /** Times at the left and right end of the graph, in ms. */
  from: number;
  to: number;
}

/** Hatches the times for which data are missing, to distinguish them from times without samples. */
export const GapMarkers = ({ gaps, grid, from, to }: Props) =>
  stripes(gaps, grid, from, to).map(({ left, width }) => (
    <div key={left} class={classes.gap} style={{ left: `${left}%`, width: `${width}%` }} data-gap />
  ));

/** Explains the hatched areas. */
export function GapsLegend({ gaps, lacks = [] }: Pick<Completeness, "gaps" | "lacks">) {
  const { describe } = useSources();
  if (!gaps.length) return null;
  const missing = describe(lacks)
    .filter((one) => !one.replicaAnswers)
    .map((one) => nameOf(one));
  const names = [...new Set(missing.length ? missing : gaps.map((gap) => gap.endpoint))];
  const rest = names.length > 3 ? ` and ${names.length - 3} more` : "";
  return (
    <p class="dim small">
      <span class={classes.key}>
        <span class={classes.gap} style={{ left: 0, right: 0 }} />
      </span>
      Data may be missing: {names.slice(0, 3).join(", ") + rest}
    </p>
  );
}
