import { useState } from "preact/hooks";
import type { Labels } from "../api/types";
import { useApi } from "../api/useApi";
import { useListParam, useParam } from "../app/location";
import { BreakableText } from "../common/BreakableText";
import { Badge, Select } from "../common/controls";
import { FilterButtons } from "../common/FilterButtons";
import { ago, selector, took } from "../common/format";
import { groupBy } from "../common/groupBy";
import { Icon } from "../common/icons";
import { ExternalLink } from "../common/Link";
import { matcher } from "../common/matcher";
import { Metric } from "../common/Metric";
import { noneOf, Page } from "../common/Page";
import { Rows } from "../common/Rows";
import { Search } from "../common/Search";
import { Relabelling } from "./Relabelling";

interface Target {
  labels: Labels;
  discoveredLabels: Labels;
  scrapePool: string;
  scrapeUrl: string;
  lastError: string;
  lastScrape: string;
  lastScrapeDuration: number;
  health: "up" | "down" | "unknown";
}

interface Targets {
  activeTargets: Target[];
  droppedTargets: Pick<Target, "discoveredLabels">[];
}

/** Refresh interval, in ms. */
const INTERVAL = 15_000;
const TONES = { up: "good", down: "bad", unknown: "" };

const countDown = (targets: Target[]): number => targets.filter((target) => target.health !== "up").length;

export default function TargetsPage() {
  const state = useApi<Targets>("targets", { state: "any" }, INTERVAL);
  const [search] = useParam("search");
  const [healths] = useListParam("health");
  const [pool, setPool] = useParam("pool");
  const all = state.response?.data.activeTargets ?? [];
  const pools = [...new Set([...all.map((target) => target.scrapePool), pool])].filter(Boolean).sort();
  const tools = (
    <>
      <Search label="Search addresses, labels, errors" />
      <Select
        label="Scrape pool"
        value={pool}
        onChange={setPool}
        options={[{ value: "", label: "All pools" }, ...pools.map((name) => ({ value: name, label: name }))]}
      />
    </>
  );
  return (
    <Page title="Targets" tools={tools} state={state}>
      {({ activeTargets, droppedTargets }) => {
        const matches = matcher(search);
        const found = activeTargets.filter(
          (target) =>
            (!healths.length || healths.includes(target.health)) &&
            (!pool || target.scrapePool === pool) &&
            matches(`${target.scrapePool} ${target.scrapeUrl} ${target.lastError} ${selector(target.labels)}`),
        );
        const groups = [...groupBy(found, (target) => target.scrapePool)].sort(
          ([a, x], [b, y]) => countDown(y) - countDown(x) || a.localeCompare(b),
        );
        return (
          <>
            <FilterButtons
              param="health"
              tones={TONES}
              count={(health) => activeTargets.filter((target) => target.health === health).length}
            />
            {!groups.length && (
              <p class="dim">{noneOf(activeTargets.length ? "matching targets" : "targets", state)}</p>
            )}
            {groups.map(([name, targets]) => (
              <Pool key={name} name={name} targets={targets} />
            ))}
            {droppedTargets.length > 0 && <Dropped targets={droppedTargets} />}
          </>
        );
      }}
    </Page>
  );
}

function Pool({ name, targets }: { name: string; targets: Target[] }) {
  const down = countDown(targets);
  const [isOpen, setOpen] = useState(targets.length <= 20 || down > 0);
  const ordered = targets.toSorted((a, b) => Number(a.health === "up") - Number(b.health === "up"));
  return (
    <section class="card">
      <button type="button" class="plain" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        <Icon name={isOpen ? "down" : "right"} size={14} /> <b>{name}</b>{" "}
        <Badge tone={down ? "bad" : "good"}>
          {targets.length - down} of {targets.length} up
        </Badge>
      </button>
      {isOpen && (
        <div class="scroll">
          <table class="stacking" style={{ tableLayout: "fixed" }}>
            <thead>
              <tr>
                <th style={{ width: "38%" }}>Target</th>
                <th>Labels</th>
                <th class="num" style={{ width: "110px" }}>
                  Last scrape
                </th>
              </tr>
            </thead>
            <Rows items={ordered} height={54} columns={3}>
              {(target) => <TargetRow key={`${target.scrapeUrl} ${selector(target.labels)}`} target={target} />}
            </Rows>
          </table>
        </div>
      )}
    </section>
  );
}

function TargetRow({ target }: { target: Target }) {
  const [isOpen, setOpen] = useState(false);
  const { health, scrapeUrl, lastError, labels, discoveredLabels, lastScrape, lastScrapeDuration } = target;
  return (
    <tr data-target={health}>
      <td>
        <Badge tone={TONES[health]}>{health}</Badge>{" "}
        <ExternalLink to={scrapeUrl}>
          <BreakableText text={scrapeUrl} />
        </ExternalLink>
        {lastError && <div class="bad">{lastError}</div>}
      </td>
      <td>
        <Metric labels={labels} />
        <div>
          <button type="button" class="plain" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
            <Icon name={isOpen ? "down" : "right"} size={12} /> <span class="small">Discovered labels</span>
          </button>
        </div>
        {isOpen && <Relabelling labels={discoveredLabels} />}
      </td>
      <td class="num">
        {Date.parse(lastScrape) > 0 ? `${ago(Date.now() - Date.parse(lastScrape))} ago` : "Not yet"}
        <div class="dim small">{took(lastScrapeDuration * 1_000)}</div>
      </td>
    </tr>
  );
}

/** Targets that were dropped by relabelling. */
function Dropped({ targets }: { targets: Targets["droppedTargets"] }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <section class="card">
      <button type="button" class="plain" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        <Icon name={isOpen ? "down" : "right"} size={14} /> <b>Dropped by relabelling</b>{" "}
        <Badge>{targets.length}</Badge>
      </button>
      {isOpen && (
        <Rows items={targets} height={80}>
          {({ discoveredLabels }, i) => (
            <div key={i} style={{ padding: "6px 0" }}>
              <Metric labels={discoveredLabels} />
            </div>
          )}
        </Rows>
      )}
    </section>
  );
}
