import type { ComponentChildren } from "preact";
import { useApi } from "../api/useApi";
import { useSettings } from "../app/settings";
import { labelValue } from "../common/BreakableText";
import { bytes, duration, short } from "../common/format";
import { Link } from "../common/Link";
import { queryLink } from "../query/url";
import { time } from "../common/time";

/** One evaluation of a query. */
export interface QueryRun {
  id: string;
  query: string;
  /** Whether the text is only the beginning of the expression. */
  truncated: boolean;
  /** Evaluated time range and step, in ms. The step of an instant query is 0. */
  start: number;
  end: number;
  step: number;
  /** Unix time in ms. */
  began: number;
  seconds: number;
  /** The origin, such as `dashboard=a panel=2 address=10.0.0.1`. */
  asker: string;
  tenant: string;
  bytes: number;
  samples: number;
  /** Peak of the reserved memory, in bytes. */
  memory: number;
  options: {
    maxResolution: number;
    lookbackDelta: number | null;
    partialResponse: boolean;
    replicaLabels: string[];
    endpoints: string[];
  };
}

/** Number of characters of an expression that are shown. */
const MAX_SHOWN = 400;

type Flags = Record<string, string>;

/** Links to a query with the same points and options. */
function linkTo({ query, start, end, step, tenant, options }: QueryRun, flags: Flags): string {
  const replicaLabels = options.replicaLabels.join();
  const isDefault = replicaLabels === (flags["query.replica-label"] ?? "");
  return queryLink(query, end > start ? "graph" : "table", {
    ...(end > start && { range: end - start, step }),
    end,
    exact: true,
    resolution: duration(options.maxResolution),
    lookback: options.lookbackDelta ?? undefined,
    partial: options.partialResponse,
    dedup: isDefault || replicaLabels !== "",
    replicaLabels: isDefault ? undefined : replicaLabels,
    stores: options.endpoints,
    tenant: tenant === flags["query.default-tenant-id"] ? "" : tenant,
  });
}

function Client({ run: { asker, tenant }, flags }: { run: QueryRun; flags: Flags }) {
  const parts = [
    ...asker.split(/ (?=[a-z-]+=)/),
    tenant === flags["query.default-tenant-id"] ? "" : `tenant=${tenant}`,
  ];
  return parts.filter(Boolean).map((part) => (
    <div key={part} class="small">
      <span class="dim">{part.split("=", 1)}</span> {labelValue(part.slice(part.indexOf("=") + 1))}
    </div>
  ));
}

interface Props<T> {
  name: string;
  rows: T[];
  /** The columns after those that all lists of queries have. */
  columns: Record<string, (row: T) => ComponentChildren>;
}

/** Queries with their origin, range and cost. */
export function QueryTable<T extends QueryRun>({ name, rows, columns }: Props<T>) {
  const { zone } = useSettings();
  const flags = useApi<Flags>("status/flags").response?.data ?? {};
  const all = Object.entries<(row: T) => ComponentChildren>({
    Range: ({ start, end, step }) => (
      <span title={`until ${time(end, zone)}`}>
        {step ? `${duration(end - start)}, step ${duration(step)}` : "instant"}
      </span>
    ),
    Memory: (row) => bytes(row.memory),
    Received: (row) => bytes(row.bytes),
    Samples: (row) => short(row.samples),
    ...columns,
  });
  if (!rows.length) return <p class="dim">None.</p>;
  return (
    <div class="scroll">
      <table class="stacking" data-queries={name}>
        <thead>
          <tr>
            <th style={{ width: "45%" }}>Query</th>
            <th style={{ minWidth: "180px" }}>Client</th>
            {all.map(([title]) => (
              <th key={title} class="num">
                {title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={row.id}>
              <td class="mono">
                {row.truncated ? (
                  <>
                    {labelValue(row.query)} <span class="dim">(too long to be kept)</span>
                  </>
                ) : (
                  <Link to={linkTo(row, flags)}>
                    {row.query.length > MAX_SHOWN ? `${row.query.slice(0, MAX_SHOWN)}…` : row.query}
                  </Link>
                )}
              </td>
              <td>
                <Client run={row} flags={flags} />
              </td>
              {all.map(([title, cell]) => (
                <td key={title} class="num" data-title={title}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
