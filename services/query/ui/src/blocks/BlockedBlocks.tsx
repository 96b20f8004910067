import { useSettings } from "../app/settings";
import { Note } from "../common/controls";
import { CopyText } from "../common/CopyText";
import { brief } from "../common/time";
import type { Blocked } from "./types";

/** Number of blocks that are visible at first. */
const VISIBLE = 3;

/** Blocks that are not compacted until an operator acts, with the command that excludes them. */
export function BlockedBlocks({ blocked }: { blocked: Blocked[] }) {
  if (!blocked.length) return null;
  return (
    <Note tone="bad">
      <b>
        {blocked.length === 1 ? "1 block is not compacted." : `${blocked.length} blocks are not compacted.`} All others
        are.
      </b>
      {blocked.slice(0, VISIBLE).map((one) => (
        <BlockedBlock key={`${one.block} ${one.reason}`} blocked={one} />
      ))}
      {blocked.length > VISIBLE && (
        <details>
          <summary>{blocked.length - VISIBLE} more</summary>
          {blocked.slice(VISIBLE).map((one) => (
            <BlockedBlock key={`${one.block} ${one.reason}`} blocked={one} />
          ))}
        </details>
      )}
    </Note>
  );
}

function BlockedBlock({ blocked: { block, reason, command, since } }: { blocked: Blocked }) {
  const { zone } = useSettings();
  return (
    <div data-blocked={block} style={{ marginTop: "8px" }}>
      <span class="mono">{block}</span>
      {since ? ` since ${brief(since, zone)}` : ""}: {reason}
      <CopyText text={command} label="Exclude it from compaction:" />
    </div>
  );
}
