import { useSettings } from "../app/settings";
import { duration } from "../common/format";
import { Link } from "../common/Link";
import { briefAll } from "../common/time";
import { alertTone } from "./alerts";
import { DAY, type Episode } from "./history";
import classes from "./Rules.module.css";

interface Props {
  episodes: Episode[];
  severity: string;
  linkOf: (labels: Episode["labels"], began: number) => string;
  /** The time that the strip shows, in ms. With it, the strip has the full width. */
  span?: number;
}

/** The last day of an alert. Each time in which it was active links to the graph of its beginning. */
export function HistoryStrip({ episodes, severity, linkOf, span }: Props) {
  const { zone } = useSettings();
  const now = Date.now();
  const age = (time: number) => Math.max(0, Math.min(100, (100 * (now - time)) / (span ?? DAY)));
  const title = span ? `Last ${duration(span)}` : "Last 24 hours";
  // Short episodes are drawn last, so that long ones of other clusters do not cover them.
  const ordered = episodes.toSorted((a, b) => b.to - b.from - (a.to - a.from));
  return (
    <div
      class={classes.strip}
      role="group"
      aria-label={title}
      title={title}
      style={{ width: span && "100%" }}
      data-history
    >
      {ordered.map(({ labels, from, to, hasFired }, i) => {
        const [start, end] = briefAll([from, to], zone);
        const place = labels.cluster ? ` in ${labels.cluster}` : "";
        const text = `${hasFired ? `Fired${place}, active` : `Pending${place}`} from ${span || age(from) < 100 ? start : "more than a day ago"} to ${to < now ? `about ${end}` : "the last minutes"}`;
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
