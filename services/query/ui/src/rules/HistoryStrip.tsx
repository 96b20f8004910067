import { useSettings } from "../app/settings";
import { Link } from "../common/Link";
import { briefAll } from "../common/time";
import { alertTone } from "./alerts";
import { DAY, type Episode } from "./history";
import classes from "./Rules.module.css";

interface Props {
  episodes: Episode[];
  severity: string;
  linkOf: (labels: Episode["labels"], began: number) => string;
}

/** The last day of an alert. Each time in which it was active links to the graph of its beginning. */
export function HistoryStrip({ episodes, severity, linkOf }: Props) {
  const { zone } = useSettings();
  const now = Date.now();
  const age = (time: number) => Math.max(0, Math.min(100, (100 * (now - time)) / DAY));
  // Short episodes are drawn last, so that long ones of other clusters do not cover them.
  const ordered = episodes.toSorted((a, b) => b.to - b.from - (a.to - a.from));
  return (
    <div class={classes.strip} role="group" aria-label="Last 24 hours" title="Last 24 hours" data-history>
      {ordered.map(({ labels, from, to, hasFired }, i) => {
        const [start, end] = briefAll([from, to], zone);
        const place = labels.cluster ? ` in ${labels.cluster}` : "";
        const text = `${hasFired ? `Fired${place}, active` : `Pending${place}`} from ${age(from) < 100 ? start : "more than a day ago"} to ${to < now ? `about ${end}` : "the last minutes"}`;
        return (
          <Link
            key={i}
            to={linkOf(labels, from)}
            title={text}
            class={alertTone(hasFired ? "firing" : "pending", severity) || "dim"}
            data-state={hasFired ? "firing" : "pending"}
            style={{ right: `${age(to)}%`, width: `${age(from) - age(to)}%` }}
          >
            <span class="hidden">{text}</span>
          </Link>
        );
      })}
    </div>
  );
}
