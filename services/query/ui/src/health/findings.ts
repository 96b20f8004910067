/** The findings of the doctor, and the links from warnings to them. */

export interface Finding {
  check: string;
  severity: "critical" | "warning" | "advice";
  summary: string;
  places: { name: string; address: string }[];
  /** In ms since the epoch. */
  since: number | null;
  consequence: string;
  remedy: string;
  command: string | null;
}

export interface Diagnosis {
  findings: Finding[];
  /** Number of examined services, by component. */
  services: Record<string, number>;
  unexamined: string[];
}

/** Maximum length of a warning in a link. Its beginning names the endpoint. */
const MAX_WARNING = 500;

/** Returns the path of the page that shows the findings for a warning first. */
export const pathFor = (warning: string): string =>
  `health?${new URLSearchParams({ about: warning.slice(0, MAX_WARNING) })}`;

/** Whether a warning names a place of the finding, or the limit that it is about. */
export function explains({ places, check, summary }: Finding, warning: string): boolean {
  const words = new Set(warning.split(/[\s,()=]+/).map((word) => word.replace(/[.:;]$/, "")));
  const flag = check === "limit-reached" ? /--[\w.-]*\w/.exec(summary)?.[0] : undefined;
  return flag ? words.has(flag) : places.some(({ address }) => address !== "" && words.has(address));
}
