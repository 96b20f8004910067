import type { ComponentChildren } from "preact";
import { base } from "../api/client";
import { isPlainClick, navigate } from "../app/location";

interface Props {
  to: string;
  class?: string;
  title?: string;
  style?: Record<string, string>;
  "data-state"?: string;
  "aria-current"?: "page";
  children: ComponentChildren;
}

/** A link to another page of the web UI. */
export function Link({ to, children, ...rest }: Props) {
  const onClick = (event: MouseEvent) => {
    if (!isPlainClick(event)) return;
    event.preventDefault();
    navigate(to);
    scrollTo(0, 0);
  };
  return (
    <a href={base + to} onClick={onClick} {...rest}>
      {children}
    </a>
  );
}

const isWebUrl = (url: string): boolean => /^https?:\/\//i.test(url);

/** A link whose URL comes from data, such as a runbook. Other schemes than HTTP are shown as text, because they may run scripts. */
export function ExternalLink({ to, children }: { to: string; children: ComponentChildren }) {
  if (!isWebUrl(to)) return <span class="break">{to}</span>;
  return (
    <a href={to} target="_blank" rel="noreferrer noopener">
      {children}
    </a>
  );
}
