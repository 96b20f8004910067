import { percent } from "../common/format";
import { time } from "../common/time";
import classes from "./Slo.module.css";
import { errorsIn, type Period, type Slo } from "./slo";

interface Props {
  slo: Slo;
  days: Period[];
  zone: string;
}

/** The error ratio of each day as a bar. Days that used more than their share of the error budget are red. */
export function Days({ slo, days, zone }: Props) {
  const ratios = errorsIn(slo, days);
  // Without an objective, no day exceeds its share.
  const budget = slo.objective === undefined ? undefined : 1 - slo.objective;
  const highest = Math.max(budget ?? 0, ...ratios.map((ratio) => ratio ?? 0)) || 1;
  const isExceeded = (ratio = 0) => ratio > (budget ?? 1);
  const names = ratios.map(
    (ratio, i) =>
      `${time(days[i]?.from ?? 0, zone).slice(0, 10)}: ${ratio === undefined ? "no data" : percent(ratio)}${isExceeded(ratio) ? ", over budget" : ""}`,
  );
  return (
    <div class={classes.days} role="group" aria-label="Errors by day">
      {ratios.map((ratio, i) => (
        <span
          key={i}
          role="img"
          aria-label={names[i]}
          title={names[i]}
          data-exceeded={isExceeded(ratio) || undefined}
          style={{ "--share": ratio === undefined ? "0%" : `${Math.max(4, (100 * ratio) / highest)}%` }}
        />
      ))}
    </div>
  );
}
