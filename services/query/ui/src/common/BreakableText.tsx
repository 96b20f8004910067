import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { shortened } from "./format";

/** Shorter text is not broken. */
const MIN_LENGTH = 24;

/** Long text that wraps after separators such as `_` and `/`, and inside a word only if necessary. */
export function breakable(text: string): ComponentChildren {
  if (text.length < MIN_LENGTH) return text;
  const parts = text.split(/(?<=[_/.:;,&?=-])(?=[^_/.:;,&?=-])/);
  return parts.flatMap((part, i) => (i ? [<wbr key={i} />, part] : [part]));
}

/** The same as a component. */
export const BreakableText = ({ text }: { text: string }) => <>{breakable(text)}</>;

/** A label value. A long one is shortened until it is clicked, and has its whole text as a tooltip. */
export const labelValue = (text: string): ComponentChildren =>
  shortened(text) === text ? breakable(text) : <LongValue key={text} text={text} />;

function LongValue({ text }: { text: string }) {
  const [isWhole, setWhole] = useState(false);
  // In a control, a click has another meaning.
  const expand = (event: MouseEvent) => setWhole(!(event.target as Element).closest("a, button, [role=button]"));
  return (
    <span title={text} onClick={expand}>
      {breakable(isWhole ? text : shortened(text))}
    </span>
  );
}
