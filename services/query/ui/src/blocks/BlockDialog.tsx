import { useState } from "preact/hooks";
import { callApi } from "../api/client";
import { useApi } from "../api/useApi";
import { useSettings } from "../app/settings";
import { Loading } from "../common/controls";
import { download } from "../common/copy";
import { Dialog } from "../common/Dialog";
import { bytes, duration } from "../common/format";
import { Problem } from "../common/Messages";
import { time } from "../common/time";
import { CopyText } from "../common/CopyText";
import { resolutionName } from "./states";
import type { Block, BlockDetails } from "./types";

interface Props {
  blocks: Block[];
  writable: boolean;
  onClose: () => void;
  onMarked: () => void;
}

/** Details of a block. If there are several, the user chooses one first. */
export function BlockDialog({ blocks, writable, onClose, onMarked }: Props) {
  const [chosen, setChosen] = useState(blocks.length === 1 ? blocks[0] : undefined);
  const { zone } = useSettings();
  if (chosen) {
    return (
      <Dialog title={`Block ${chosen.id}`} onClose={onClose}>
        <Details block={chosen} writable={writable} onMarked={onMarked} />
      </Dialog>
    );
  }
  return (
    <Dialog title={`${blocks.length} blocks`} onClose={onClose}>
      <div class="scroll" style={{ maxHeight: "60vh" }}>
        <table>
          <tbody>
            {blocks.map((block) => (
              <tr key={block.id}>
                <td class="mono">
                  <button type="button" class="plain" onClick={() => setChosen(block)}>
                    {block.id}
                  </button>
                </td>
                <td>{time(block.minTime, zone)}</td>
                <td class="num">{bytes(block.bytes)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </Dialog>
  );
}

function Details({ block, writable, onMarked }: { block: Block; writable: boolean; onMarked: () => void }) {
  const { zone } = useSettings();
  const { response, error, refresh } = useApi<BlockDetails>(`blocks/${block.id}`);
  const facts: [string, string][] = [
    ["Time range", `${time(block.minTime, zone)} to ${time(block.maxTime, zone)}`],
    ["Length", duration(Math.round((block.maxTime - block.minTime) / 60_000) * 60_000)],
    ["Resolution", resolutionName(block.resolution)],
    ["Compaction level", String(block.level)],
    ["Series", block.series.toLocaleString("en")],
    ["Samples", block.samples.toLocaleString("en")],
    ["Size", bytes(block.bytes)],
  ];
  if (block.replacedBy) facts.push(["Replaced by", block.replacedBy]);
  return (
    <div class="stack" data-block={block.id}>
      <table>
        <tbody>
          {facts.map(([name, value]) => (
            <tr key={name}>
              <td class="dim">{name}</td>
              <td>{value}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {!response && !error && <Loading />}
      {error && <Problem error={error} title="The block cannot be read" />}
      {response?.data.marks.map(({ file, time: marked, reason, details }) => (
        <div key={file} data-mark={file}>
          <b>{MARKS[file] ?? file}</b> since {time(marked, zone)}
          {[reason, details].filter(Boolean).length > 0 && `: ${[reason, details].filter(Boolean).join(", ")}`}
          <CopyText
            label="Remove this mark:"
            text={`farview tools bucket mark --id=${block.id} --marker=${file} --remove`}
          />
        </div>
      ))}
      {response && (
        <details>
          <summary>
            meta.json and {response.data.files.length} {response.data.files.length === 1 ? "file" : "files"}
          </summary>
          <table>
            <tbody>
              {response.data.files.map((file) => (
                <tr key={file.path}>
                  <td class="mono">{file.path}</td>
                  <td class="num">{bytes(file.bytes)}</td>
                </tr>
              ))}
            </tbody>
          </table>
          <pre style={{ maxHeight: "300px", overflow: "auto" }} tabIndex={0}>
            {JSON.stringify(response.data.meta, null, 2)}
          </pre>
          <button
            type="button"
            class="small"
            onClick={() =>
              download(`${block.id}.meta.json`, "application/json", JSON.stringify(response.data.meta, null, 2))
            }
          >
            Download meta.json
          </button>
        </details>
      )}
      {writable && response && (
        <MarkForm
          block={block}
          marks={response.data.marks.map((mark) => mark.file)}
          onMarked={() => {
            refresh();
            onMarked();
          }}
        />
      )}
    </div>
  );
}

const DELETION = "deletion-mark.json";
const NO_COMPACTION = "no-compact-mark.json";

const MARKS: Record<string, string> = {
  [DELETION]: "Marked for deletion",
  [NO_COMPACTION]: "Excluded from compaction",
  "no-downsample-mark.json": "Excluded from downsampling",
};

interface MarkFormProps {
  block: Block;
  marks: string[];
  onMarked: () => void;
}

/** Marks a block. The reason is stored with the mark. */
function MarkForm({ block, marks, onMarked }: MarkFormProps) {
  const [reason, setReason] = useState("");
  const [error, setError] = useState<Error>();
  const mark = (action: string) =>
    void callApi("blocks/mark", { id: block.id, action, detail: reason }, { method: "POST" }).then(() => {
      setError(undefined);
      onMarked();
    }, setError);
  const actions = [
    { file: NO_COMPACTION, action: "NO_COMPACTION", text: "Exclude from compaction" },
    { file: DELETION, action: "DELETION", text: "Mark for deletion" },
  ].filter(({ file }) => !marks.includes(file));
  if (!actions.length || marks.includes(DELETION)) return null;
  return (
    <div class="row">
      {error && <Problem error={error} title="The block could not be marked" />}
      <input
        class="grow"
        aria-label="Reason"
        placeholder="Reason"
        value={reason}
        onInput={(event) => setReason(event.currentTarget.value)}
      />
      {actions.map(({ action, text }) => (
        <button key={action} type="button" disabled={!reason.trim()} onClick={() => mark(action)}>
          {text}
        </button>
      ))}
    </div>
  );
}
