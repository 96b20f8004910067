import { useState } from "preact/hooks";
import { base } from "../api/client";
import { IconButton } from "../common/controls";
import { Icon } from "../common/icons";
import { Link } from "../common/Link";
import { HealthCount } from "../health/HealthCount";
import classes from "./App.module.css";
import { BlocksLink } from "./BlocksLink";
import { Notifications } from "./Notifications";
import { type Page, PAGES } from "./pages";
import { isQuery } from "./service";
import { changeSettings, useSettings } from "./settings";

/** The theme that follows each theme when the button is clicked, and the icon of each. */
const THEMES = { auto: ["light", "auto"], light: ["dark", "sun"], dark: ["auto", "moon"] } as const;

export function Header({ currentPage, onHelp }: { currentPage?: Page; onHelp: () => void }) {
  const [open, setOpen] = useState(false);
  const { theme } = useSettings();
  const [next, icon] = THEMES[theme];
  return (
    <header class={classes.header}>
      <div class={classes.bar}>
        <span class={classes.menu}>
          <button
            type="button"
            class="icon quiet"
            aria-label="Menu"
            aria-expanded={open}
            onClick={() => setOpen(!open)}
          >
            <Icon name="menu" size={20} />
          </button>
        </span>
        <Link to={PAGES[0]?.path ?? ""} class={classes.brand}>
          <img src={`${base}favicon.svg`} alt="" width={24} height={24} />
          <span class={classes.name}>Farview</span>
        </Link>
        <nav
          class={classes.links}
          data-open={open || undefined}
          onClick={(event) => event.target instanceof HTMLAnchorElement && setOpen(false)}
        >
          {PAGES.filter((page) => !page.isHidden).map((page) => (
            <Link key={page.path} to={page.path} aria-current={page === currentPage ? "page" : undefined}>
              {page.title}
              {page.path === "health" && <HealthCount />}
            </Link>
          ))}
          {isQuery && <BlocksLink />}
        </nav>
        <div class={`row ${classes.tools}`} style={{ gap: "2px", flexWrap: "nowrap" }}>
          {isQuery && <Notifications />}
          <TimeZone />
          <IconButton quiet icon={icon} label={`Theme: ${theme}`} onClick={() => changeSettings({ theme: next })} />
          <IconButton quiet icon="help" label="Keyboard shortcuts ( ? )" onClick={onHelp} />
        </div>
      </div>
    </header>
  );
}

const ZONES = ["UTC", ...Intl.supportedValuesOf("timeZone").filter((zone) => zone !== "UTC")];

function TimeZone() {
  const { zone } = useSettings();
  return (
    <select
      class={classes.zone}
      aria-label="Time zone"
      title="Time zone"
      value={zone}
      onChange={(event) => changeSettings({ zone: event.currentTarget.value })}
    >
      <option value="local">Local time</option>
      {ZONES.map((name) => (
        <option key={name} value={name}>
          {name}
        </option>
      ))}
    </select>
  );
}
