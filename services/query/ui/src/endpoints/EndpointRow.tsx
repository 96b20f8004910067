import type { Endpoint, Labels } from "../api/types";
import { useSettings } from "../app/settings";
import type { Axis } from "../common/axis";
import { Badge } from "../common/controls";
import { ago } from "../common/format";
import { MessageList } from "../common/Messages";
import { Metric } from "../common/Metric";
import { time } from "../common/time";
import { Coverage } from "./Coverage";
import classes from "./Endpoints.module.css";
import { inStateSince, stateOf } from "./states";

/** Number of label sets that are visible at first. */
const VISIBLE_SETS = 4;

export function EndpointRow({ endpoint, axis }: { endpoint: Endpoint; axis: Axis }) {
  const { address, component, version, inUse, labelSets, lastError, notices } = endpoint;
  const { text, tone } = stateOf(endpoint);
  const { zone } = useSettings();
  return (
    <div class={classes.line} data-endpoint={address}>
      <div>
        <b class="mono">{address}</b>
        <div class="dim small">{[component, version].filter(Boolean).join(" ") || "No response yet"}</div>
      </div>
      <div>
        <Badge tone={tone}>{text}</Badge> {endpoint.strict && <Badge>strict</Badge>}
        <div class="dim small" title={time(inStateSince(endpoint), zone)}>
          for {ago(axis.now - inStateSince(endpoint))}
        </div>
      </div>
      <Coverage axis={axis} inUse={inUse} minTime={endpoint.minTime} maxTime={endpoint.maxTime} />
      <SomeLabelSets labelSets={labelSets} />
      {(notices.length > 0 || (lastError && !inUse)) && (
        <div class={`warn ${classes.trouble}`}>
          <MessageList texts={[...(lastError && !inUse ? [lastError.text] : []), ...notices]} />
        </div>
      )}
      {lastError && inUse && (
        <div class={`dim small ${classes.trouble}`}>
          Last error, {ago(axis.now - Date.parse(lastError.at))} ago: {lastError.text}
        </div>
      )}
    </div>
  );
}

/** The first label sets, and the others on request. */
export const SomeLabelSets = ({ labelSets }: { labelSets: Labels[] }) => (
  <div>
    <LabelSets sets={labelSets.slice(0, VISIBLE_SETS)} />
    {labelSets.length > VISIBLE_SETS && (
      <details>
        <summary class="dim small">{labelSets.length - VISIBLE_SETS} more label sets</summary>
        <LabelSets sets={labelSets.slice(VISIBLE_SETS)} />
      </details>
    )}
  </div>
);

const LabelSets = ({ sets }: { sets: Labels[] }) =>
  sets.map((labels) => (
    <div key={JSON.stringify(labels)}>
      <Metric labels={labels} />
    </div>
  ));
