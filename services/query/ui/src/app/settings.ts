/** Settings that apply to all pages. They are saved in the browser. */

import { Store, useStore } from "../common/store";
import { stored } from "../common/stored";

export interface Settings {
  theme: "auto" | "light" | "dark";
  /** `local`, `UTC` or a time zone name such as `Europe/Paris`. */
  zone: string;
  /** Whether partial results are allowed. Undefined for the server's default. */
  partial?: boolean;
  dedup?: boolean;
  /** Whether result tables have one column per label. */
  columns: boolean;
  /** URL template for traces, with `{trace_id}`. */
  traceLink: string;
}

const DEFAULTS: Settings = { theme: "auto", zone: "local", columns: false, traceLink: "" };

const isObject = (value: unknown): value is Settings => typeof value === "object" && value !== null;

const settings = stored("farview.settings", DEFAULTS, isObject);

const current = (): Settings => ({ ...DEFAULTS, ...settings.get() });

export const changeSettings = (change: Partial<Settings>): void => settings.set({ ...current(), ...change });

export function useSettings(): Settings {
  return { ...DEFAULTS, ...useStore(settings) };
}

const darkScheme = matchMedia("(prefers-color-scheme: dark)");
const prefersDark = new Store(darkScheme.matches);
darkScheme.addEventListener("change", () => prefersDark.set(darkScheme.matches));

/** Applies the theme to the document and returns the one in effect. */
export function useTheme(): "light" | "dark" {
  const { theme } = useSettings();
  const isDark = useStore(prefersDark);
  document.documentElement.style.colorScheme = theme === "auto" ? "light dark" : theme;
  if (theme !== "auto") return theme;
  return isDark ? "dark" : "light";
}
