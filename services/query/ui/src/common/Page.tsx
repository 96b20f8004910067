import type { ComponentChildren } from "preact";
import { explain, lacksData, splitMessages, summary, toneOf, useSources } from "../api/sources";
import type { ApiState } from "../api/useApi";
import { useSettings } from "../app/settings";
import { Loading, Note } from "./controls";
import { MessageList, Messages, Problem } from "./Messages";
import classes from "./controls.module.css";
import { brief } from "./time";

interface Props<T> {
  title: string;
  /** Controls beside the title. */
  tools?: ComponentChildren;
  state: ApiState<T>;
  children: (data: T) => ComponentChildren;
}

/** Layout of a page that shows one API response, with its warnings and errors. */
export function Page<T>({ title, tools, state: { response, error, updatedAt = 0 }, children }: Props<T>) {
  const { zone } = useSettings();
  const { warnings, infos, missing } = response ? splitMessages(response) : { warnings: [], infos: [], missing: [] };
  return (
    <div class="stack">
      <div class="row">
        <h1>{title}</h1>
        <div class={`row ${classes.tools}`}>{tools}</div>
      </div>
      {error && !response && <Problem error={error} />}
      {error && response && (
        <Note tone="warn">
          This page was last updated at {brief(updatedAt, zone)}. {error.message}
        </Note>
      )}
      {!response && !error && <Loading />}
      {response && (
        <>
          {missing.length > 0 && <MissingData messages={missing} />}
          <Messages tone="warn" texts={warnings} />
          <Messages tone="info" texts={infos} />
          {children(response.data)}
        </>
      )}
    </div>
  );
}

/** Says that there are no items, such as `targets`. If data are missing, that is not known. */
export const noneOf = (items: string, { response }: ApiState<unknown>): string =>
  lacksData(response) ? `The sources that responded have no ${items}.` : `No ${items} were found.`;

/** Says which sources are missing and what to check. The messages of the server are details. */
export function MissingData({ messages }: { messages: string[] }) {
  const { verdict } = useSources();
  const { zone } = useSettings();
  if (!verdict.missing.length)
    return (
      <Note tone="warn">
        <MessageList sources texts={messages} />
      </Note>
    );
  return (
    <Note tone={toneOf(verdict)}>
      <b>{summary(verdict, (millis) => brief(millis, zone))}</b>
      <MessageList sources texts={verdict.missing.map(explain)} />
      <details>
        <summary>Details</summary>
        <MessageList texts={messages} />
      </details>
    </Note>
  );
}
