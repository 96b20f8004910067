import { useApi } from "../api/useApi";
import { Popover } from "../common/Popover";
import classes from "./App.module.css";

/** Links to the Blocks page of the compactor, or says how to configure the link. */
export function BlocksLink() {
  const flags = useApi<Record<string, string>>("status/flags").response?.data ?? {};
  // `farview all` serves the pages of its own compactor.
  const hasOwn = flags["farview.compaction"] === "true" && (flags["objstore.config"] || flags["objstore.config-file"]);
  const prefix = flags["web.route-prefix"] || flags["web.external-prefix"];
  const url = flags["web.blocks-url"] || (hasOwn && (prefix ? "/compact/" : "compact/"));
  if (url) return <a href={url}>Blocks</a>;
  return (
    <Popover content="Blocks" label="Blocks" class={`plain ${classes.blocks}`}>
      {() => (
        <p style={{ maxWidth: "340px" }}>
          The compactor shows the blocks of the bucket at its HTTP address. To link to it from here, start this service
          with <code>--web.blocks-url=URL</code>.
        </p>
      )}
    </Popover>
  );
}
