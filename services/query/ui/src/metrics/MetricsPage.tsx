import { type ApiResponse, callApi } from "../api/client";
import { useApi } from "../api/useApi";
import { useLoad } from "../api/useLoad";
import { useParam } from "../app/location";
import { BreakableText } from "../common/BreakableText";
import { Badge, Switch } from "../common/controls";
import { matcher } from "../common/matcher";
import { Page } from "../common/Page";
import { Rows } from "../common/Rows";
import { Search } from "../common/Search";
import { MetricView } from "./MetricView";
import classes from "./Metrics.module.css";
import { type Metadata, metaOf, survey } from "./meta";
import { type Cardinality, Change, type Count, loadCardinality, NoPast, RankingTools } from "./ranking";
import { UnusedBadge, useUsage } from "./usage";

/** Maximum number of metrics that are ranked by their change. */
const MAX_RANKED = 1_000;

/** Loads the metrics of a selector, or all. They have counts if they are ranked. */
async function loadMetrics(
  match: string,
  change: string,
  signal: AbortSignal,
): Promise<ApiResponse<{ all: Count[]; counted?: Cardinality }>> {
  if (change) {
    const response = await loadCardinality(match, change, MAX_RANKED, signal);
    return { ...response, data: { all: response.data.metrics, counted: response.data } };
  }
  const response = await callApi<string[]>("label/__name__/values", { "match[]": match && survey(match) }, { signal });
  return { ...response, data: { all: response.data.map((name) => ({ name, count: 0 })) } };
}

export default function MetricsPage() {
  const [match] = useParam("match");
  const [change] = useParam("change");
  const [onlyUnused, setOnlyUnused] = useParam("unused");
  const { value: response, error } = useLoad((signal) => loadMetrics(match, change, signal), `${match} ${change}`);
  const usage = useUsage();
  const metadata = useApi<Metadata>("metadata").response?.data ?? {};
  const [search] = useParam("search");
  const [chosen, choose] = useParam("metric");
  const tools = (
    <>
      {usage && (
        <Switch
          label={`Unused for ${usage.period}`}
          title="Only metrics that no query, rule or dashboard has used in the time for which this is known"
          checked={Boolean(onlyUnused)}
          onChange={(on) => setOnlyUnused(on ? "1" : "")}
        />
      )}
      <RankingTools first="Name" />
      <Search label="Search names and help" />
    </>
  );
  return (
    <Page title="Metrics" tools={tools} state={{ response, error }}>
      {({ all, counted }) => {
        const matches = matcher(search);
        const found = all
          .filter(({ name }) => !onlyUnused || !usage || usage.unused.has(name))
          .map((count) => ({ name: count.name, count, meta: metaOf(metadata, count.name) }))
          .filter(({ name, meta }) => matches(`${name} ${meta?.help ?? ""}`));
        return (
          <div class={classes.page}>
            <nav class={`card ${classes.list}`} aria-label="Metrics">
              <div class="dim small" style={{ padding: "6px 12px" }}>
                {found.length.toLocaleString("en")} of {all.length.toLocaleString("en")} metrics
                {counted && all.length === MAX_RANKED && " with the largest change"}
                {counted && <NoPast {...counted} />}
              </div>
              <Rows items={found} height={52}>
                {({ name, count, meta }) => (
                  <button
                    key={name}
                    type="button"
                    class={`quiet ${classes.item}`}
                    aria-current={name === chosen}
                    onClick={() => choose(name)}
                  >
                    <span style={{ float: "right", marginLeft: "8px" }}>
                      <Change {...count} />
                    </span>
                    <span class="mono break">
                      <BreakableText text={name} />
                    </span>{" "}
                    {meta && <Badge>{meta.type}</Badge>} <UnusedBadge name={name} usage={usage} />
                    <span class={`dim small ${classes.help}`}>{meta?.help}</span>
                  </button>
                )}
              </Rows>
            </nav>
            <section class={`card ${classes.one}`}>
              {chosen ? (
                <MetricView key={chosen} name={chosen} meta={metaOf(metadata, chosen)} />
              ) : (
                <p class="dim">Choose a metric to see its labels.</p>
              )}
            </section>
          </div>
        );
      }}
    </Page>
  );
}
