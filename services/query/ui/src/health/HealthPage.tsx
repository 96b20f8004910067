import { useApi } from "../api/useApi";
import { useParam } from "../app/location";
import { useSettings } from "../app/settings";
import { CopyText } from "../common/CopyText";
import { Badge, Note } from "../common/controls";
import { ago } from "../common/format";
import { MessageList } from "../common/Messages";
import { Page } from "../common/Page";
import { time } from "../common/time";
import { type Diagnosis, explains, type Finding } from "./findings";
import classes from "./Health.module.css";
import { useCount } from "./HealthCount";

/** How often the services are examined while the page is open, in ms. */
const INTERVAL = 15_000;

const TONES = { critical: "bad", warning: "warn", advice: "" };

export default function HealthPage() {
  const state = useApi<Diagnosis>("doctor", { max_age: "5s" }, INTERVAL);
  const [about] = useParam("about");
  useCount(state.response?.data);
  return (
    <Page title="Health" state={state}>
      {({ findings, services, unexamined }) => {
        const related = findings.filter((finding) => explains(finding, about));
        const examined = Object.entries(services).map(([component, count]) => `${count} ${component}`);
        return (
          <>
            {about && (
              <Note tone="info">
                <b>
                  {related.length
                    ? "The marked findings explain this warning:"
                    : "No current finding explains this warning. Its cause may have passed:"}
                </b>
                <p class="break">{about}</p>
              </Note>
            )}
            {!findings.length && (
              <p class="card" data-healthy>
                No problems were found.
              </p>
            )}
            {[...related, ...findings.filter((finding) => !related.includes(finding))].map((finding) => (
              <FindingCard
                key={finding.summary + finding.remedy}
                finding={finding}
                isMarked={related.includes(finding)}
              />
            ))}
            <p class="dim">
              Examined services: {examined.join(", ")}. <code>farview doctor</code> prints the same findings.
            </p>
            {unexamined.length > 0 && (
              <details>
                <summary>Not examined: {unexamined.length}</summary>
                <MessageList texts={unexamined} />
              </details>
            )}
          </>
        );
      }}
    </Page>
  );
}

/** Shows the parts between backticks as code. */
const WithCode = ({ text }: { text: string }) => (
  <>{text.split("`").map((part, at) => (at % 2 ? <code key={at}>{part}</code> : part))}</>
);

function FindingCard({ finding, isMarked }: { finding: Finding; isMarked: boolean }) {
  const { check, severity, summary, places, since, consequence, remedy, command } = finding;
  const { zone } = useSettings();
  return (
    <section class={`card stack ${classes.finding}`} data-finding={check} data-marked={isMarked || undefined}>
      <div class="row">
        <Badge tone={TONES[severity]}>{severity}</Badge>
        <span class="dim small mono">{check}</span>
      </div>
      <h2 class="break">{summary}</h2>
      <dl>
        <dt>Where</dt>
        <dd class="mono">
          <MessageList texts={places.map(({ name }) => name)} />
        </dd>
        {since !== null && (
          <>
            <dt>Since</dt>
            <dd>
              {time(since, zone)} ({ago(Math.max(0, Date.now() - since))} ago)
            </dd>
          </>
        )}
        <dt>Effect</dt>
        <dd class="break">{consequence}</dd>
        <dt>Fix</dt>
        <dd class="break">
          <WithCode text={remedy} />
          {command && <CopyText label="Command" text={command} />}
        </dd>
      </dl>
    </section>
  );
}
