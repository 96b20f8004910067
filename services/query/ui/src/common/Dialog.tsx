import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { IconButton } from "./controls";
import classes from "./controls.module.css";

export function Dialog({
  title,
  wide,
  onClose,
  children,
}: {
  title: string;
  wide?: boolean;
  onClose: () => void;
  children: ComponentChildren;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);
  const onBackdropClick = (event: MouseEvent) => event.target === dialog.current && onClose();
  return (
    <dialog
      ref={dialog}
      class={classes.dialog}
      data-wide={wide}
      aria-label={title}
      onClose={onClose}
      onClick={onBackdropClick}
    >
      <div class="row" style={{ marginBottom: "10px" }}>
        <h2 class="grow">{title}</h2>
        <IconButton quiet icon="close" label="Close" onClick={onClose} />
      </div>
      {children}
    </dialog>
  );
}
