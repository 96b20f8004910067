/** Controls shared by all pages. They are native elements, which work with the keyboard and with screen readers. */

import type { ComponentChildren } from "preact";
import { useEffect, useId, useState } from "preact/hooks";
import classes from "./controls.module.css";
import { Icon, type IconName } from "./icons";

interface IconButtonProps {
  icon: IconName;
  label: string;
  onClick: (event: MouseEvent) => void;
  quiet?: boolean;
  small?: boolean;
  pressed?: boolean;
}

export const IconButton = ({ icon, label, onClick, quiet, small, pressed }: IconButtonProps) => (
  <button
    type="button"
    class={`icon ${quiet ? "quiet" : ""} ${small ? "small" : ""}`}
    aria-label={label}
    title={label}
    aria-pressed={pressed}
    onClick={onClick}
  >
    <Icon name={icon} size={small ? 14 : 16} />
  </button>
);

export interface Option {
  value: string;
  label: string;
}

interface ChoiceProps {
  label: string;
  value: string;
  options: Option[];
  onChange: (value: string) => void;
}

/** Radio buttons in one row, for a few options. */
export function Choice({ label, value, options, onChange }: ChoiceProps) {
  const name = useId();
  return (
    <fieldset class={classes.choice} aria-label={label}>
      {options.map((option) => (
        <label key={option.value}>
          <input
            type="radio"
            name={name}
            checked={option.value === value}
            onChange={() => option.value !== value && onChange(option.value)}
          />
          {option.label}
        </label>
      ))}
    </fieldset>
  );
}

/** A drop-down list, for many options. */
export const Select = ({ label, value, options, onChange }: ChoiceProps) => (
  <select aria-label={label} title={label} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
    {options.map((option) => (
      <option key={option.value} value={option.value} selected={option.value === value}>
        {option.label}
      </option>
    ))}
  </select>
);

interface SwitchProps {
  label: string;
  title?: string;
  checked: boolean;
  onChange: (checked: boolean) => void;
}

export const Switch = ({ label, title, checked, onChange }: SwitchProps) => (
  <label class={classes.switch} title={title}>
    <input
      type="checkbox"
      role="switch"
      checked={checked}
      onChange={(event) => onChange(event.currentTarget.checked)}
    />
    {label}
  </label>
);

interface FieldProps {
  label: string;
  value: string;
  placeholder?: string;
  width?: string;
  /** Called when the text was changed and confirmed. Returns false if the text is not valid. */
  onCommit: (text: string) => boolean;
  /** Whether the label is visible. */
  showLabel?: boolean;
}

/** A text field that takes effect on Enter or when it loses the focus. */
export function Field({ label, value, placeholder, width, onCommit, showLabel }: FieldProps) {
  const [isInvalid, setInvalid] = useState(false);
  // The page can be rendered again while the user types, which must not reset the text.
  const [draft, setDraft] = useState<string>();
  useEffect(() => setInvalid(false), [value]);
  const input = (
    <input
      aria-label={label}
      aria-invalid={isInvalid}
      value={draft ?? value}
      placeholder={placeholder}
      style={{ width }}
      onInput={(event) => setDraft(event.currentTarget.value)}
      onBlur={() => setDraft(undefined)}
      onChange={(event) => {
        setInvalid(event.currentTarget.value !== value && !onCommit(event.currentTarget.value));
        setDraft(undefined);
      }}
    />
  );
  if (!showLabel) return input;
  return (
    <label class="row" style={{ justifyContent: "space-between" }}>
      <span>{label}</span>
      {input}
    </label>
  );
}

export type Tone = "info" | "warn" | "bad";

/** A highlighted message. */
export const Note = ({ tone = "info", children }: { tone?: Tone; children: ComponentChildren }) => (
  <div class={classes.note} data-tone={tone} role={tone === "bad" ? "alert" : "note"}>
    <Icon name={tone === "info" ? "info" : "warn"} class={tone === "info" ? "" : tone} />
    <div class="grow break">{children}</div>
  </div>
);

export const Spinner = () => <span class={classes.spinner} aria-hidden="true" />;

export const Loading = () => (
  <p class="row dim" role="status">
    <Spinner /> Loading…
  </p>
);

export const Badge = ({ tone = "", children }: { tone?: string; children: ComponentChildren }) => (
  <span class={`badge ${tone}`}>{children}</span>
);
