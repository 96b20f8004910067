import { useState } from "preact/hooks";
import { callApi } from "../api/client";
import type { Labels } from "../api/types";
import { Badge } from "../common/controls";
import { Problem } from "../common/Messages";

interface Step {
  action: string;
  keep: boolean;
  output: Labels;
}

const EXAMPLE = `- source_labels: [__address__]
  target_label: instance`;

/** Returns the labels that a step has changed or removed, one per line. */
function changes(before: Labels, after: Labels): string[] {
  const names = [...new Set([...Object.keys(before), ...Object.keys(after)])].sort();
  return names
    .filter((name) => before[name] !== after[name])
    .map((name) => (after[name] === undefined ? `− ${name}` : `${name}=${JSON.stringify(after[name])}`));
}

/** The discovered labels of a target, and a form that applies relabelling rules to them. */
export function Relabelling({ labels }: { labels: Labels }) {
  const [config, setConfig] = useState("");
  const [steps, setSteps] = useState<Step[]>();
  const [error, setError] = useState<Error>();
  const run = () =>
    callApi<{ steps: Step[] }>(
      "targets/relabel_steps",
      { labels: JSON.stringify(labels), config },
      { method: "POST" },
    ).then(({ data }) => {
      setSteps(data.steps);
      setError(undefined);
    }, setError);
  return (
    <div class="stack" style={{ gap: "8px" }}>
      <table>
        <tbody>
          {Object.entries(labels).map(([name, text]) => (
            <tr key={name}>
              <td class="mono small">{name}</td>
              <td class="mono small">
                <bdi>{text}</bdi>
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      <textarea
        class="mono"
        rows={4}
        aria-label="relabel_configs"
        placeholder={EXAMPLE}
        value={config}
        onInput={(event) => setConfig(event.currentTarget.value)}
      />
      <div>
        <button type="button" disabled={!config.trim()} onClick={() => void run()}>
          Test relabel_configs
        </button>
      </div>
      {error && <Problem error={error} title="The rules are not valid" />}
      {!error && steps && (
        <ol data-steps>
          {steps.map((step, i) => (
            <li key={i}>
              <b>{step.action}</b> {!step.keep && <Badge tone="bad">drops the target</Badge>}{" "}
              {changes(steps[i - 1]?.output ?? labels, step.output).map((change) => (
                <div key={change} class="mono small">
                  {change}
                </div>
              ))}
            </li>
          ))}
        </ol>
      )}
    </div>
  );
}
