import type { Endpoints } from "../api/types";
import { useApi } from "../api/useApi";
import { Field, Select, Switch } from "../common/controls";
import { duration } from "../common/format";
import { Icon } from "../common/icons";
import { Popover } from "../common/Popover";
import classes from "./Panel.module.css";
import { EMPTY, type Panel } from "./url";

interface Props {
  panel: Panel;
  change: (change: Partial<Panel>) => void;
}

const RESOLUTIONS = [
  { value: "auto", label: "Downsampling: auto" },
  { value: "0s", label: "Downsampling: none" },
  { value: "5m", label: "Downsampling: up to 5m" },
  { value: "1h", label: "Downsampling: up to 1h" },
];

export type Flags = Record<string, string>;

/** Options that change the data of a query: deduplication, partial results, resolution, endpoints and tenant. */
export function QueryOptions({ panel, change }: Props) {
  const { response } = useApi<Flags>("status/flags");
  const partialByDefault = response?.data["query.partial-response"] !== "false";
  const { partial = partialByDefault, resolution, stores, tenant, lookback, replicaLabels } = panel;
  const changed = [
    panel.dedup === false && "no deduplication",
    partial !== partialByDefault && (partial ? "partial results" : "no partial results"),
    resolution !== "auto" && (resolution === "0s" ? "raw data" : `downsampling up to ${resolution}`),
    stores.length && `${stores.length} endpoint${stores.length > 1 ? "s" : ""}`,
    tenant && `tenant ${tenant}`,
    lookback && `lookback ${duration(lookback)}`,
    replicaLabels && `replica labels ${replicaLabels}`,
  ]
    .filter(Boolean)
    .join(", ");
  const reset = () =>
    change({
      dedup: true,
      partial: partialByDefault,
      resolution: EMPTY.resolution,
      stores: [],
      tenant: "",
      lookback: undefined,
      replicaLabels: undefined,
    });
  const isListed = RESOLUTIONS.some(({ value }) => value === resolution);
  return (
    <Popover
      label={changed ? `Options: ${changed}` : "Options"}
      class={changed ? classes.changed : ""}
      content={
        <>
          <Icon name="sliders" />
          <span class={changed ? "shortened" : classes.optional}>{changed || "Options"}</span>
        </>
      }
    >
      {() => (
        <div class="stack" style={{ gap: "10px" }}>
          <Switch
            label="Deduplicate"
            title="Merge the series of replicas"
            checked={panel.dedup ?? true}
            onChange={(dedup) => change({ dedup })}
          />
          <Switch
            label="Allow partial results"
            title="If off, a query fails when any data are missing. The browser remembers this setting."
            checked={partial}
            onChange={(partial) => change({ partial })}
          />
          <Select
            label="Downsampling"
            value={panel.resolution}
            options={
              isListed
                ? RESOLUTIONS
                : [...RESOLUTIONS, { value: resolution, label: `Downsampling: up to ${resolution}` }]
            }
            onChange={(resolution) => change({ resolution })}
          />
          <SourceOptions panel={panel} change={change} />
          {changed && (
            <button type="button" onClick={reset}>
              Use the defaults
            </button>
          )}
        </div>
      )}
    </Popover>
  );
}

/** The endpoints that are queried, and the tenant. */
function SourceOptions({ panel, change }: Props) {
  const { response } = useApi<Endpoints>("endpoints");
  const known = (response?.data.endpoints ?? []).map(({ address, component, labelSets }) => ({
    address,
    description: [component, ...new Set(labelSets.flatMap((labels) => labels.cluster ?? []))].join(" "),
  }));
  const unknown = panel.stores
    .filter((address) => !known.some((one) => one.address === address))
    .map((address) => ({ address, description: "unknown" }));
  return (
    <>
      <div role="group" aria-label="Endpoints">
        <p class="dim small">Query only these endpoints</p>
        {[...known, ...unknown].map(({ address, description }) => (
          <label key={address} class="row">
            <input
              type="checkbox"
              checked={panel.stores.includes(address)}
              onChange={({ currentTarget: { checked } }) =>
                change({
                  stores: checked ? [...panel.stores, address] : panel.stores.filter((one) => one !== address),
                })
              }
            />
            <span class="mono">{address}</span> <span class="dim">{description}</span>
          </label>
        ))}
      </div>

      <Field
        showLabel
        label="Tenant"
        value={panel.tenant}
        placeholder="default"
        onCommit={(tenant) => {
          change({ tenant: tenant.trim() });
          return true;
        }}
      />
    </>
  );
}
