import { useMemo, useState } from "preact/hooks";
import { useApi } from "../api/useApi";
import { useListParam, useParam } from "../app/location";
import { useSettings } from "../app/settings";
import { axisOf } from "../common/axis";
import { AxisMarks } from "../common/AxisMarks";
import { Choice } from "../common/controls";
import { FilterButtons } from "../common/FilterButtons";
import { ago, bytes } from "../common/format";
import { Messages } from "../common/Messages";
import { Page } from "../common/Page";
import { Rows } from "../common/Rows";
import { Search } from "../common/Search";
import { brief } from "../common/time";
import { BlockDialog } from "./BlockDialog";
import classes from "./Blocks.module.css";
import { BlockTable } from "./BlockTable";
import { BlockedBlocks } from "./BlockedBlocks";
import { BucketGrowth, NextSteps } from "./Forecast";
import { Jobs } from "./Jobs";
import { select, type State, stateOf, TONES } from "./states";
import { Legend, StreamRow } from "./StreamRow";
import type { Block, BucketOverview, Stream } from "./types";

/** Refresh interval, in ms. */
const INTERVAL = 10_000;

/** If the newest block is older, the time axis ends at that block. In ms. */
const MAX_LAG = 7 * 86_400_000;

const sizeOf = (streams: Stream[]): number =>
  streams.reduce((sum, { blocks }) => blocks.reduce((sum, block) => sum + block.bytes, sum), 0);

/** The blocks of a bucket: their times, levels and resolutions, what is done with them, and what prevents that. */
export default function BlocksPage() {
  const state = useApi<BucketOverview>("blocks/overview", {}, INTERVAL);
  const [view, setView] = useParam("show", "timeline");
  const tools = (
    <>
      <Search label="Search labels and block IDs" />
      <Choice
        label="View"
        value={view}
        onChange={setView}
        options={[
          { value: "timeline", label: "Timeline" },
          { value: "table", label: "Table" },
        ]}
      />
    </>
  );
  return (
    <Page title="Blocks" tools={tools} state={state}>
      {(overview) => <Overview overview={overview} view={view} refresh={state.refresh} />}
    </Page>
  );
}

function Overview({ overview, view, refresh }: { overview: BucketOverview; view: string; refresh: () => void }) {
  const { streams, blocked, jobs, unfinished, unreadable, refreshedAt } = overview;
  const [search] = useParam("search");
  const [states] = useListParam("state");
  const [selected, setSelected] = useState<Block[]>([]);
  const found = useMemo(() => select(overview, search, states), [overview, search, states.join()]);
  const blockedIds = useMemo(() => new Set(blocked.map((one) => one.block)), [blocked]);
  const counts = useMemo(() => countStates(streams, blockedIds), [streams, blockedIds]);
  if (!refreshedAt) return <p class="dim">The bucket has not been listed yet.</p>;
  const count = streams.reduce((sum, stream) => sum + stream.blocks.length, 0);
  return (
    <>
      <p data-summary>
        <b>{count.toLocaleString("en")}</b> {count === 1 ? "block" : "blocks"} in {streams.length.toLocaleString("en")}{" "}
        {streams.length === 1 ? "stream" : "streams"}, <b>{bytes(sizeOf(streams))}</b>.{" "}
        <span class="dim">
          {unfinished.length > 0 && `${unfinished.length} without a meta.json: being uploaded or deleted. `}
          Listed {ago(Date.now() - refreshedAt)} ago.
        </span>
      </p>
      <Messages tone="warn" texts={unreadable.map(({ id, reason }) => `Block ${id} cannot be used: ${reason}`)} />
      <BlockedBlocks blocked={blocked} />
      <div class="grid">
        <BucketGrowth streams={streams} />
        {overview.next && <NextSteps next={overview.next} />}
      </div>
      <Jobs title="In progress" jobs={jobs} />
      <Jobs title="Next jobs" jobs={overview.next?.jobs ?? []} />
      <FilterButtons param="state" tones={TONES} count={(state) => counts[state]} />
      {!found.length && <p class="dim">{count ? "No block matches the filter." : "The bucket has no blocks."}</p>}
      {found.length > 0 && view === "table" && (
        <BlockTable streams={found} blocked={blockedIds} onSelect={(block) => setSelected([block])} />
      )}
      {found.length > 0 && view !== "table" && (
        <Streams streams={found} overview={overview} blocked={blockedIds} onSelect={setSelected} />
      )}
      {selected.length > 0 && (
        <BlockDialog
          blocks={selected}
          writable={overview.writable}
          onClose={() => setSelected([])}
          onMarked={refresh}
        />
      )}
    </>
  );
}

function countStates(streams: Stream[], blocked: Set<string>): Record<State, number> {
  const counts: Record<State, number> = { "in use": 0, excluded: 0, blocked: 0, "to be deleted": 0 };
  for (const { blocks } of streams) for (const block of blocks) counts[stateOf(block, blocked)] += 1;
  return counts;
}

interface StreamsProps {
  streams: Stream[];
  overview: BucketOverview;
  blocked: Set<string>;
  onSelect: (blocks: Block[]) => void;
}

function Streams({ streams, overview, blocked, onSelect }: StreamsProps) {
  const { zone } = useSettings();
  const blocks = streams.flatMap((stream) => stream.blocks);
  const newest = blocks.reduce((newest, block) => Math.max(newest, block.maxTime), 0);
  const isOld = Date.now() - newest > MAX_LAG;
  const axis = axisOf(blocks, isOld ? newest : Date.now());
  const busy = new Set(overview.jobs.flatMap((job) => job.inputs));
  return (
    <section class="card" style={{ padding: 0 }}>
      <div class={classes.head}>
        <Legend />
        <AxisMarks axis={axis} end={isOld ? brief(newest, zone).slice(0, 10) : "now"} />
      </div>
      <Rows items={streams} height={66}>
        {(stream) => (
          <StreamRow
            key={JSON.stringify(stream.labels)}
            stream={stream}
            title={overview.label}
            axis={axis}
            blocked={blocked}
            busy={busy}
            onSelect={onSelect}
          />
        )}
      </Rows>
    </section>
  );
}
