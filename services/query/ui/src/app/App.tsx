import { useEffect, useErrorBoundary, useState } from "preact/hooks";
import { Link } from "../common/Link";
import { Problem } from "../common/Messages";
import classes from "./App.module.css";
import { Header } from "./Header";
import { navigate, usePath } from "./location";
import { NoEndpoints } from "./Notifications";
import { PAGES, type Page, pageAt } from "./pages";
import { isQuery } from "./service";
import { useTheme } from "./settings";
import { ShortcutHelp } from "./ShortcutHelp";
import { useShortcuts } from "./shortcuts";

/** Focuses the query editor, or the search field on other pages. */
const focusInput = () => document.querySelector<HTMLElement>("[data-editor] [contenteditable], main input")?.focus();

export function App() {
  const page = pageAt(usePath());
  const [help, setHelp] = useState(false);
  const pageKeys = PAGES.map(({ key, path }) => [`g ${key}`, () => navigate(path)] as const);
  useShortcuts({ "/": focusInput, "?": () => setHelp(true), ...Object.fromEntries(pageKeys) });
  useTheme();
  useEffect(() => {
    document.title = page ? `${page.title} · Farview` : "Farview";
  }, [page]);
  return (
    <>
      <Header currentPage={page} onHelp={() => setHelp(true)} />
      <main class={classes.main}>
        {isQuery && <NoEndpoints />}
        {page ? <Content key={page.path} page={page} /> : <NotFound />}
      </main>
      {help && <ShortcutHelp onClose={() => setHelp(false)} />}
    </>
  );
}

/** Shows an error instead of the page if rendering fails. The header stays usable. */
function Content({ page }: { page: Page }) {
  const error = useErrorBoundary()[0] as Error | undefined;
  return error ? <Problem error={error} title="This page failed" /> : <page.Content />;
}

function NotFound() {
  return (
    <div class="stack">
      <h1>Page not found</h1>
      <p class="row">
        {PAGES.map((page) => (
          <Link key={page.path} to={page.path}>
            {page.title}
          </Link>
        ))}
      </p>
    </div>
  );
}
