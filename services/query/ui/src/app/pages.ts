/** The pages of the service that this document comes from, in the order of the menu. */

import type { ComponentType } from "preact";
import { lazy } from "./lazy";
import { isQuery, service } from "./service";

export interface Page {
  path: string;
  title: string;
  /** The key that opens the page after `g`. */
  key: string;
  /** Paths of the same page in Prometheus and Thanos. */
  aliases?: string[];
  /** Whether the menu lacks the page. Another page links to it. */
  isHidden?: boolean;
  Content: ComponentType;
}

const AlertsPage = lazy(() => import("../rules/AlertsPage"));
const RULES: Page = { path: "rules", title: "Rules", key: "r", Content: lazy(() => import("../rules/RulesPage")) };

const QUERY_PAGES: Page[] = [
  {
    path: "query",
    title: "Query",
    key: "q",
    aliases: ["", "graph"],
    Content: lazy(() => import("../query/QueryPage")),
  },
  { path: "alerts", title: "Alerts", key: "a", Content: AlertsPage },
  {
    path: "backtest",
    title: "Try an alert",
    key: "y",
    isHidden: true,
    Content: lazy(() => import("../rules/BacktestPage")),
  },
  { path: "slo", title: "SLOs", key: "o", Content: lazy(() => import("../slo/SloPage")) },
  {
    path: "health",
    title: "Health",
    key: "h",
    aliases: ["doctor"],
    Content: lazy(() => import("../health/HealthPage")),
  },
  {
    path: "endpoints",
    title: "Endpoints",
    key: "e",
    aliases: ["stores"],
    Content: lazy(() => import("../endpoints/EndpointsPage")),
  },
  {
    path: "targets",
    title: "Targets",
    key: "t",
    aliases: ["service-discovery"],
    Content: lazy(() => import("../targets/TargetsPage")),
  },
  RULES,
  // Not `metrics`, which is where the service exposes its own metrics.
  { path: "explore", title: "Metrics", key: "m", Content: lazy(() => import("../metrics/MetricsPage")) },
  {
    path: "cardinality",
    title: "Cardinality",
    key: "c",
    aliases: ["tsdb-status"],
    Content: lazy(() => import("../metrics/CardinalityPage")),
  },
  { path: "queries", title: "Queries", key: "u", Content: lazy(() => import("../status/QueriesPage")) },
  {
    path: "status",
    title: "Status",
    key: "s",
    aliases: ["flags", "config"],
    Content: lazy(() => import("../status/StatusPage")),
  },
];

const BLOCK_PAGES: Page[] = [
  {
    path: "blocks",
    title: "Blocks",
    key: "b",
    aliases: ["", "global", "loaded"],
    Content: lazy(() => import("../blocks/BlocksPage")),
  },
];

const RULE_PAGES: Page[] = [{ path: "alerts", title: "Alerts", key: "a", aliases: [""], Content: AlertsPage }, RULES];

export const PAGES = isQuery ? QUERY_PAGES : service === "rule" ? RULE_PAGES : BLOCK_PAGES;

export const pageAt = (path: string): Page | undefined =>
  PAGES.find((page) => page.path === path || page.aliases?.includes(path));
