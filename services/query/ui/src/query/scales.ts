import { unitOf } from "./units";
import type { Panel, Unit } from "./url";

/** How the values of an expression are shown. */
export interface Scale {
  unit: Unit;
  isRight: boolean;
}

/** Returns the scale of each expression. Unless the panel chooses, those with another unit than the first use the right axis. */
export function scalesOf({ exprs, unit, axes }: Pick<Panel, "exprs" | "unit" | "axes">): Scale[] {
  const units = exprs.map(unitOf);
  return units.map((own, i) => {
    const isRight = i > 0 && (axes?.[i] ? axes[i] === "r" : own !== units[0]);
    return { unit: isRight ? own : (unit ?? own), isRight };
  });
}
