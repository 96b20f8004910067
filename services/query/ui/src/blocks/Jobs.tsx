import { useSettings } from "../app/settings";
import { bytes } from "../common/format";
import { Metric } from "../common/Metric";
import { briefAll } from "../common/time";
import { resolutionName } from "./states";
import type { Job } from "./types";

/** Jobs that compactors work on, or that wait. */
export function Jobs({ title, jobs }: { title: string; jobs: Job[] }) {
  const { zone } = useSettings();
  if (!jobs.length) return null;
  return (
    <section class="card">
      <h2>{title}</h2>
      <div class="scroll wide" tabIndex={0}>
        <table data-jobs>
          <thead>
            <tr>
              <th>Job</th>
              <th>Stream</th>
              <th>Time range</th>
              <th class="num">Input</th>
              <th>Compactor</th>
            </tr>
          </thead>
          <tbody>
            {jobs.map((job) => (
              <tr key={job.inputs.join()}>
                <td>
                  {job.kind === "compact"
                    ? `Merge ${job.inputs.length} blocks${job.resolution ? ` (${resolutionName(job.resolution)})` : ""}`
                    : `Downsample to ${resolutionName(job.resolution)}`}
                </td>
                <td>
                  <Metric labels={job.labels} />
                </td>
                <td>{briefAll([job.minTime, job.maxTime], zone).join(" to ")}</td>
                <td class="num">
                  {job.read === undefined ? bytes(job.bytes) : `${bytes(job.read)} of ${bytes(job.bytes)}`}
                </td>
                <td class="mono">{job.owner || "–"}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </section>
  );
}
