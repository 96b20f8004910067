// All pages except the query page, with all sources up.

import assert from "node:assert/strict";
import { checkLooks, waitForGraph, waitForText } from "./browser.mjs";
import { badDays } from "./history.mjs";

export default (url) => ({
  async "every page shows data and is accessible"(page) {
    for (const [path, text] of [
      ["stores", /All sources up[^]*query\.east\.test[^]*query\.west\.test/],
      ["alerts", /firing[^]*TargetDown[^]*critical/],
      ["rules", /farview:up:count/],
      ["targets", /prometheus[^]*up/],
      ["explore?metric=farview_hostile", /A text that wants to be more[^]*Series now/],
      ["explore?metric=mesh_requests_total", /A day ago\s+Change\s+east\s+4\s+4\s+0/],
      ["tsdb-status", /Series by metric/],
      ["queries", /Most expensive[^]*up/],
      ["slo", /checkout[^]*availability/],
      ["flags", /--query\.replica-label/],
      ["config", /query\.replica-label: "?replica[^]*# flag/],
    ]) {
      await page.goto(`${url}/${path}`);
      await waitForText(page, text);
      assert.equal(await page.getByRole("alert").count(), 0, path);
      await checkLooks(page, path);
    }
    assert.equal(await page.getByRole("link", { name: "Blocks" }).getAttribute("href"), "https://blocks.example/");
    await page.getByRole("button", { name: "Notifications: All sources up" }).click();
    await waitForText(page, /No problems are known/, "[data-notifications]");
    await page.keyboard.press("Escape");
  },

  async "navigate with the keyboard"(page) {
    await page.goto(`${url}/status`);
    await waitForText(page, /--query\.replica-label/);
    await page.keyboard.press("?");
    await page.getByText("New line").waitFor();
    await page.keyboard.press("Escape");
    await page.keyboard.press("g");
    await page.keyboard.press("e");
    await page.waitForURL(`${url}/endpoints`);
    await page.goBack();
    await waitForText(page, /--query\.replica-label/);
  },

  async "filter alerts and open their graphs"(page) {
    // The form of links in Prometheus.
    await page.goto(`${url}/alerts?state=pending&state=inactive`);
    await waitForText(page, /[1-9]\d*\s+firing/, "[data-counts]");
    assert.equal(await page.locator("[data-alert=TargetDown]").count(), 0, "the counts are not filtered");
    await page.goto(`${url}/alerts`);
    assert.match(
      await page.locator("[data-alert]").first().innerText(),
      /critical[^]*east\s+west/,
      "the most severe first, grouped over the clusters",
    );
    await page.goto(`${url}/alerts?search=TargetDown`);
    const card = page.locator("[data-alert=TargetDown]");
    await card.getByText("east").first().waitFor();
    assert.match(
      await card.getByRole("link", { name: "Runbook" }).getAttribute("href"),
      /^https:\/\/runbooks\.example/,
    );
    await card.getByRole("link", { name: "Graph" }).first().click();
    await page.waitForFunction(() => /g0\.expr=up&.*thresholds=0/.test(window.location.search));
  },

  async "the SLO page says whether each objective was achieved in the quarter"(page) {
    await page.goto(`${url}/slo?period=last`);
    await waitForText(page, /Achieved in Q\d[^]*search/);
    const rows = await page.locator("[data-slos] tbody tr").allInnerTexts();
    assert.equal(rows.length, 8);
    for (const row of rows) {
      const [, objective, verdict, achieved] = /([\d.]+) %[^]*?(met|missed|at risk)\D*([\d.]+) %/.exec(row) ?? [];
      assert.equal(verdict === "met", Number(achieved) >= Number(objective), row);
      // Only this service has bad days.
      assert.equal(Number(achieved) < 99.92, /checkout[^]*east/.test(row), row);
    }
    await page.getByText("Last quarter").click();
    await waitForText(page, new RegExp(`Achieved in Q${((Math.floor(new Date().getUTCMonth() / 3) + 3) % 4) + 1}`));
  },

  async "three clicks show the service with the worst error ratio last month, and when"(page) {
    await page.goto(`${url}/`);
    await page.getByRole("link", { name: "SLOs" }).click();
    await page.getByText("Last month").click();
    await page.getByRole("button", { name: /^Worst hour/ }).click();
    const row = page.locator("[data-slos] tbody tr").first();
    await row.waitFor();
    const text = await row.innerText();
    const [, percent, date, hour] = /([\d.]+) % at (\S+) (\d\d:00)/.exec(text) ?? [];
    assert.match(text, /checkout[^]*east/);
    assert.ok(Number(percent) > 10, text);
    assert.ok(
      badDays().some((day) => day.endsWith(date)),
      `${date} is none of ${badDays()}`,
    );
    assert.ok(await row.getByRole("img", { name: new RegExp(`${date}: .* over budget`) }).isVisible());
    // A link leads to the graph of this day.
    await row.getByRole("link").click();
    await waitForGraph(page);
    await waitForText(
      page,
      new RegExp(`${date}[^]*sloth_service="checkout"[^]*\\s${percent} %\\s+${hour}`),
      "[data-legend]",
    );
  },

  async "filter targets and test relabelling rules"(page) {
    await page.goto(`${url}/targets?pool=warehouse&health=down&health=unknown`);
    await page.locator("[data-target=down]").first().waitFor();
    assert.equal(await page.locator("[data-target=up]").count(), 0);
    await page.goto(`${url}/targets?pool=mesh&health=up`);
    await page.getByRole("button", { name: "Discovered labels" }).first().click();
    await page
      .getByLabel("relabel_configs")
      .fill(
        "- {source_labels: [__address__], target_label: host}\n- {source_labels: [job], regex: mesh, action: drop}",
      );
    await page.getByRole("button", { name: "Test relabel_configs" }).click();
    await waitForText(page, /replace\s+host="127[^]*drop\s+drops the target/, "[data-steps]");
  },

  async "show the cardinality of one cluster"(page) {
    await page.goto(`${url}/cardinality`);
    const total = page.locator("[data-series-count]");
    const all = Number(await total.getAttribute("data-series-count"));
    await page.getByLabel("Cluster").selectOption("west");
    await page.waitForFunction(
      (all) => Number(document.querySelector("[data-series-count]")?.dataset.seriesCount) < all,
      all,
    );
    await waitForText(page, /Series by metric\s+\w+/);
    // Change per day, by cluster.
    await waitForText(page, /west/, "[data-growth] tbody");
    assert.deepEqual(await page.locator("[data-growth] tbody td:first-child").allInnerTexts(), ["west"]);
    await page.getByRole("link", { name: "mesh_request_duration_seconds_bucket" }).click();
    await waitForText(page, /service\s+4/, "[data-labels]");
  },

  async "rank metrics and labels by their change"(page) {
    // The pods are new, and the services have been there for months.
    await page.goto(`${url}/cardinality`);
    await page.getByLabel("Selector").fill('{__name__=~"shop_errors_total|mesh_requests_total"}');
    await page.keyboard.press("Enter");
    await page.getByText("Change in a week").click();
    await waitForText(
      page,
      /shop_errors_total\s+12\s+\+12\s+mesh_requests_total\s+8\s+0[^]*service=shop\s+12\s+\+12[^]*Values by label\s+pod\s+6\s+\+6/,
    );
    await checkLooks(page, "growth");
    await page.goto(page.url().replace("cardinality", "explore"));
    await waitForText(page, /\+12\s*shop_errors_total[^]*mesh_requests_total/);
  },

  async "find metrics that nothing uses"(page) {
    // Looking at a metric on this page is no use. A rule reads the other metrics of the shop.
    await page.goto(`${url}/explore?metric=shop_forgotten`);
    await waitForText(page, /Series now/);
    await page.goto(`${url}/explore?unused=1&search=shop_`);
    await waitForText(page, /\b1 of [\d,]+ metrics\s+shop_forgotten/);
    await page.request.get(`${url}/api/v1/query?query=shop_forgotten`);
    await page.reload();
    await waitForText(page, /\b0 of [\d,]+ metrics/);
  },

  async "a finished query has its sender, and opens with the same points and options"(page) {
    const start = Math.floor(Date.now() / 1_000) - 700.25;
    const params = {
      query: "max(mesh_active_connections)",
      start,
      end: start + 630,
      step: 7,
      dedup: false,
      lookback_delta: 90,
    };
    const headers = { "X-Dashboard-Uid": "mesh", "X-Panel-Id": "7", "X-Grafana-User": "Kim Lee" };
    await page.request.get(`${url}/api/v1/query_range`, { params, headers });
    await page.goto(`${url}/queries?show=latest`);
    const row = page.locator("[data-queries=latest] tr", { hasText: params.query }).first();
    assert.match(
      await row.innerText(),
      /dashboard mesh\s+panel 7\s+user Kim Lee\s+address 127[^]*10m30s, step 7s\s+[1-9][\d.]* \w?B/,
    );
    const [request] = await Promise.all([page.waitForRequest(/query_range/), row.getByRole("link").click()]);
    for (const [name, value] of Object.entries(params))
      assert.equal(new URL(request.url()).searchParams.get(name), String(value), name);
    await page.getByRole("button", { name: "Options: no deduplication, raw data, lookback 1m30s" }).waitFor();
  },

  async "an unknown path links to the pages"(page, problems) {
    await page.goto(`${url}/nonsense`);
    await waitForText(page, /Page not found[^]*Query/);
    assert.match(problems.splice(0).join(), /^[^,]*status of 404[^,]*$/);
  },
});
