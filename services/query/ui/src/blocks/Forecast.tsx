import { useMemo } from "preact/hooks";
import { useSettings } from "../app/settings";
import { bytes } from "../common/format";
import { brief, time } from "../common/time";
import classes from "./Blocks.module.css";
import { bytesByDay, DAY } from "./growth";
import type { Amount, Outlook, Stream } from "./types";

const MAX_DAYS = 90;

/** The size of the data of each whole day, in all resolutions. */
export function BucketGrowth({ streams }: { streams: Stream[] }) {
  const { end, days } = useMemo(() => {
    const blocks = streams
      .flatMap((stream) => stream.blocks)
      .filter((block) => !block.replacedBy && block.deletionTime === undefined);
    const newest = blocks.reduce((newest, block) => Math.max(newest, block.maxTime), 0);
    const end = Math.floor(Math.min(newest, Date.now()) / DAY) * DAY;
    const oldest = blocks.reduce((oldest, block) => Math.min(oldest, block.minTime), end);
    return { end, days: bytesByDay(blocks, end, Math.min(MAX_DAYS, Math.floor((end - oldest) / DAY))) };
  }, [streams]);
  const dateOf = (i: number) => time(end - (days.length - i) * DAY, "UTC").slice(0, 10);
  const week = days.slice(-7);
  const daily = Math.round(week.reduce((sum, size) => sum + size, 0) / week.length);
  const largest = Math.max(1, ...days);
  return (
    <section class="card" data-bucket-growth>
      <h2>Growth</h2>
      {days.length ? (
        <>
          <p>
            <b>{bytes(daily)}</b> for each of the newest days. That makes {bytes(30 * daily)} in 30 days, before
            retention.
          </p>
          <div class={classes.days} role="group" aria-label="Size of the data of each day">
            {days.map((size, i) => {
              const name = `${dateOf(i)}: ${bytes(Math.round(size))}`;
              return (
                <span
                  key={i}
                  role="img"
                  aria-label={name}
                  title={name}
                  style={{ height: `${(100 * size) / largest}%` }}
                />
              );
            })}
          </div>
          <p class="row dim small">
            {dateOf(0)}
            <span class="end">{days.length > 1 && dateOf(days.length - 1)}</span>
          </p>
        </>
      ) : (
        <p class="dim">The blocks do not cover a whole day yet.</p>
      )}
    </section>
  );
}

const amount = ({ blocks, bytes: size }: Amount): string =>
  blocks ? `${blocks.toLocaleString("en")} ${blocks === 1 ? "block" : "blocks"}, ${bytes(size)}` : "none";

/** The next work of the compactor. */
export function NextSteps({ next: { waiting, marked, nextDeletion, expiring } }: { next: Outlook }) {
  const { zone } = useSettings();
  const rows: [string, Amount][] = [
    ["To be merged or downsampled", waiting],
    [`To be deleted${nextDeletion ? `, from ${brief(Math.max(nextDeletion, Date.now()), zone)}` : ""}`, marked],
    ["Past their retention within a week", expiring],
  ];
  return (
    <section class="card" data-next>
      <h2>Next</h2>
      <table>
        <tbody>
          {rows.map(([title, one]) => (
            <tr key={title}>
              <td>{title}</td>
              <td class="num">{amount(one)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}
