// The only Prometheus of a cluster is down.

import assert from "node:assert/strict";
import { checkAccessibility, checkLooks, queryUrl, status, waitForGraph, waitForText } from "./browser.mjs";

const MISSING = /Cluster west missing since \d\d:\d\d/;

export default (url) => ({
  async "missing data are named on every page"(page, problems) {
    // The form of links in alerts of Prometheus and Thanos.
    await page.goto(`${url}/graph?g0.expr=${encodeURIComponent("count by (cluster) (up)")}&g0.tab=1`);
    const bar = status(page, "missing");
    await bar.waitFor();
    assert.match(await bar.innerText(), MISSING);
    assert.match(await bar.innerText(), /Check the sidecar at 127\.0\.12\.2/, "the next step");
    const row = page.locator("[data-result] tbody tr");
    assert.match((await row.allInnerTexts()).join("\n"), /cluster="east"/);
    assert.equal(await row.count(), 1);
    await checkAccessibility(page);

    await page.getByText("Graph", { exact: true }).click();
    await waitForGraph(page);
    await page.locator("[data-gap]").first().waitFor();

    await page.getByRole("button", { name: "Options" }).click();
    await page.getByRole("switch", { name: "Allow partial results" }).click();
    await status(page, "failed").waitFor();
    // The name comes with the next notifications.
    await page.getByRole("alert").filter({ hasText: MISSING }).waitFor();
    assert.match(problems.splice(0).join(), /^[^,]*status of 503[^,]*$/, "the browser reports the failed request");
    await page.getByRole("switch", { name: "Allow partial results" }).click();
    await status(page, "missing").waitFor();

    await page.goto(`${url}/endpoints`);
    await waitForText(page, MISSING);
    await page.goto(`${url}/alerts`);
    await waitForText(page, /its Prometheus does not respond\. Check the sidecar/);
    await waitForText(page, /\d\+\s+firing[^]*Unknown: Cluster west missing since/, "[data-summary]");
    await waitForText(page, /Data missing/, "header");
    await page.getByRole("button", { name: /^Notifications/ }).click();
    await waitForText(page, MISSING, "[data-notifications]");
    await waitForText(page, /Cluster west[^]*Check the sidecar at 127\.0\.12\.2/, "[data-notifications]");
  },

  async "a warning leads to its finding, and the header counts the findings"(page) {
    await page.goto(queryUrl(url, "count by (cluster) (up)"));
    await status(page, "missing").getByRole("link", { name: "Diagnose" }).first().click();
    const marked = page.locator("[data-finding][data-marked]");
    await marked.waitFor();
    assert.equal(await marked.getAttribute("data-finding"), "prometheus-unreachable");
    assert.match(await marked.innerText(), /127\.0\.12\.2[^]*Since[^]*Effect[^]*--prometheus\.url=/);
    const count = await page.locator("[data-finding]").count();
    await page.locator("[data-health-count]", { hasText: String(count) }).waitFor({ state: "attached" });
    await checkLooks(page, "health");
  },

  async "missing data are not said to be absent"(page) {
    for (const expr of ['farview_hostile{cluster="west"}', "only_in_the_west"]) {
      await page.goto(queryUrl(url, expr));
      await waitForText(page, /not known whether these series exist/, "[data-empty]");
      assert.equal(await page.locator("[data-empty] button").count(), 0);
    }
    await page.goto(`${url}/targets?search=west`);
    await waitForText(page, /The sources that responded have no matching targets/);
  },

  async "times that the bucket has are not hatched"(page) {
    const { data } = await (await page.request.get(`${url}/api/v1/stores`)).json();
    await page.goto(queryUrl(url, 'mesh_active_connections{cluster="west"}', { tab: "graph", range_input: "2d" }));
    const left = await page
      .locator("[data-gap]")
      .first()
      .evaluate((gap) => parseFloat(gap.style.left));
    const uploaded = 100 * (1 - (Date.now() - data.store[0].maxTime) / 172_800_000);
    assert.ok(Math.abs(left - uploaded) < 1, `hatched from ${left} %, uploaded until ${uploaded} %`);
    assert.equal(await page.locator("main").getByText("Check the sidecar").count(), 1, "a source is named once");
    await checkLooks(page, "missing");
  },
});
