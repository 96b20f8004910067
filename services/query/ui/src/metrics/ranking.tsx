/** The order and the selector that the pages Metrics and Cardinality share. */
import { callApi } from "../api/client";
import { useParam } from "../app/location";
import { Choice, Field } from "../common/controls";

/** A number of series or values. `before` is missing unless two times are compared. */
export interface Count {
  name: string;
  value?: string;
  count: number;
  before?: number;
}

export interface Cardinality {
  series: Count;
  metrics: Count[];
  labels: Count[];
  pairs: Count[];
}

const CHANGES = [
  { value: "1d", label: "Change in a day" },
  { value: "1w", label: "Change in a week" },
];

/** Counts the series of a selector, or all, and compares them with an earlier time if `offset` is not empty. */
export const loadCardinality = (match: string, offset: string, limit: number, signal: AbortSignal) =>
  callApi<Cardinality>("status/cardinality", { "match[]": match, offset, limit }, { signal });

/** Controls for the parameters `match` and `change`. `first` names the order without a comparison. */
export function RankingTools({ first }: { first: string }) {
  const [match, setMatch] = useParam("match");
  const [change, setChange] = useParam("change");
  return (
    <div class="row">
      <Choice label="Order" value={change} onChange={setChange} options={[{ value: "", label: first }, ...CHANGES]} />
      <Field
        label="Selector"
        placeholder={'Selector, such as {job="api"}'}
        width="260px"
        value={match}
        onCommit={(text) => {
          setMatch(text.trim());
          return true;
        }}
      />
    </div>
  );
}

export const Change = ({ count, before }: Count) =>
  before === undefined ? null : (
    <b class={count > before ? "" : "dim"} title={`${before.toLocaleString("en")} before`} data-change>
      {(count - before).toLocaleString("en", { signDisplay: "exceptZero" })}
    </b>
  );

export const NoPast = ({ series }: Cardinality) =>
  series.before === 0 && series.count > 0 ? (
    <p class="dim">No series were found at the earlier time, so all count as new.</p>
  ) : null;
