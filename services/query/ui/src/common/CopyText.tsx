import { IconButton } from "./controls";
import { useCopy } from "./copy";

/** A text that can be copied. `what` names it for the button. */
export function CopyText({ label, text, what = "command" }: { label: string; text: string; what?: string }) {
  const { copied, copy } = useCopy();
  return (
    <div>
      <span class="dim small">{label}</span>
      <div class="row" style={{ flexWrap: "nowrap", alignItems: "start" }}>
        <pre class="grow">{text}</pre>
        <IconButton
          quiet
          small
          icon={copied ? "check" : "copy"}
          label={copied ? "Copied" : `Copy the ${what}`}
          onClick={() => copy(text)}
        />
      </div>
    </div>
  );
}
