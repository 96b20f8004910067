import { useEffect, useRef, useState } from "preact/hooks";
import classes from "./Panel.module.css";
import type { RichEditor } from "./richEditor";

interface Props {
  value: string;
  label: string;
  autoFocus: boolean;
  onChange: (text: string) => void;
  onRun: (text: string) => void;
}

/** Moves the focus to the last editor in an element. */
export const focusEditor = (parent?: Element | null): void =>
  [...(parent?.querySelectorAll<HTMLElement>("[data-editor] :is(textarea, [contenteditable=true])") ?? [])]
    .at(-1)
    ?.focus();

/** The field for an expression. It starts as a plain text area, and becomes a code editor when that is loaded. */
export function Editor({ value, label, autoFocus, onChange, onRun }: Props) {
  const container = useRef<HTMLDivElement>(null);
  const area = useRef<HTMLTextAreaElement>(null);
  const [rich, setRich] = useState<RichEditor>();
  // The code editor is created once, but the callbacks change with every render.
  const callbacks = useRef({ onChange, onRun });
  callbacks.current = { onChange, onRun };
  // Texts that were typed and not yet received back as `value`.
  const typed = useRef<string[]>([]);
  const onType = (text: string) => {
    typed.current.push(text);
    callbacks.current.onChange(text);
  };
  const lastValue = useRef(value);

  useEffect(() => {
    const isTouch = matchMedia("(pointer: coarse)").matches;
    if (autoFocus && !isTouch && document.activeElement === document.body) area.current?.focus();
    let created: RichEditor | undefined;
    let isUnmounted = false;
    void import("./richEditor").then(({ createEditor }) => {
      if (isUnmounted || !container.current || !area.current) return;
      created = createEditor(container.current, area.current, label, {
        onChange: onType,
        onRun: (text) => callbacks.current.onRun(text),
      });
      setRich(created);
    });
    return () => {
      isUnmounted = true;
      created?.destroy();
    };
  }, []);
  useEffect(() => {
    // The code editor begins with the current text, and may have newer text than `value`.
    if (value === lastValue.current) return;
    lastValue.current = value;
    // Text from this editor comes back as `value`, perhaps after newer text was typed. It must not replace the newer text.
    const index = typed.current.lastIndexOf(value);
    typed.current.splice(0, index < 0 ? typed.current.length : index + 1);
    if (index < 0) rich?.setText(value);
  }, [rich, value]);

  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key !== "Enter" || event.shiftKey) return;
    event.preventDefault();
    onRun((event.currentTarget as HTMLTextAreaElement).value);
  };
  return (
    <div ref={container} class={classes.editor} data-editor={rich ? "rich" : "plain"}>
      {!rich && (
        <textarea
          ref={area}
          aria-label={label}
          rows={1}
          value={value}
          spellcheck={false}
          placeholder="PromQL expression"
          onInput={(event) => onType(event.currentTarget.value)}
          onKeyDown={onKeyDown}
        />
      )}
    </div>
  );
}
