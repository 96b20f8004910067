// Graphs, their legends and the explanation of expressions, with all sources up.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { checkLooks, queryUrl, typeQuery, waitForGraph, waitForText } from "./browser.mjs";

const RATIO =
  "sum by (cluster, service) (rate(mesh_errors_total[5m])) / sum by (cluster, service) (rate(mesh_requests_total[5m]))";
const button = (page, name) => page.getByRole("button", { name });

export default (url) => ({
  async "a graph has half of the height, units and a second scale"(page) {
    await page.goto(queryUrl(url, RATIO, { tab: "graph", expr2: "sum(mesh_active_connections)" }));
    await waitForText(page, /B sum\S+ right axis[^]*\d %/, "[data-legend]");
    await waitForGraph(page);
    const { y, height } = await page.locator("canvas").boundingBox();
    assert.ok(height >= 450 && y + height <= 900, `${height} px from ${y}`);
    await checkLooks(page, "graph");
    await page.getByRole("button", { name: "Right axis", exact: true }).click();
    await page.locator("[data-legend]").getByText("right axis").waitFor({ state: "detached" });
  },

  async "the menu of a label changes all parts of the expression"(page) {
    await page.goto(queryUrl(url, RATIO, { tab: "graph" }));
    await button(page, /^Filter or group.*east.*payment/).click();
    await button(page, "Without this value: service").click();
    await waitForText(page, /(\{service!="payment"\}.*){2}/, "[data-editor]");
    await waitForText(page, /\b6 series/);
    await button(page, /^Filter or group/)
      .first()
      .click();
    await button(page, "Group by this label: cluster").click();
    await waitForText(page, /\b2 series/);
  },

  async "the choice in the legend ends with the expression"(page) {
    await page.goto(queryUrl(url, "mesh_active_connections", { tab: "graph" }));
    await page.locator("[data-legend] tbody button").first().click();
    await button(page, /east.*payment.*hidden/).waitFor();
    await typeQuery(page, "2 * mesh_active_connections");
    await page.getByText("Run", { exact: true }).click();
    await page.locator("[data-result-of^='2']").waitFor();
    await waitForGraph(page);
    assert.equal(await button(page, /hidden/).count(), 0);
  },

  async "panels share a time range that never ends in the future"(page) {
    await page.goto(`${queryUrl(url, "up", { tab: "graph" })}&g1.expr=1&g1.tab=graph`);
    await waitForGraph(page);
    await page.getByRole("application").first().press("ArrowRight");
    await page.keyboard.press("+");
    await button(page, "Time: Last 30m").nth(1).click();
    const from = page.getByRole("textbox", { name: "From", exact: true });
    await from.fill("now+1h");
    await from.press("Enter");
    await page.locator("[aria-invalid=true]").waitFor();
    assert.doesNotMatch(page.url(), /end_input/);
    await page.keyboard.press("Escape");
    await button(page, "Add a panel").click();
    await page.locator("[data-panel]").nth(2).locator(".cm-content:focus").waitFor();
  },

  async "samples of small series are loaded when they are needed"(page) {
    const loaded = page.waitForResponse(/query_range/);
    await page.goto(queryUrl(url, 'shop_stock{cluster="west"}', { tab: "graph", range_input: "5m" }));
    const { data } = await (await loaded).json();
    assert.deepEqual([data.result.length, data.others.length], [200, 10]);
    await waitForText(page, /Showing the largest 100 of 210 series/);
    await button(page, "Actions").click();
    const [file] = await Promise.all([page.waitForEvent("download"), button(page, "Download as JSON").click()]);
    assert.equal(JSON.parse(readFileSync(await file.path(), "utf8")).data.result.length, 210);
    await button(page, "Max ↓").click();
    await button(page, /^\{item= ?"0".*hidden/).click();
    await button(page, /^\{item= ?"0" ?\}$/).waitFor();
    await waitForGraph(page);
  },

  async "explain names the label that keeps series apart"(page, problems) {
    await page.goto(queryUrl(url, "shop_errors_total / sum without (pod) (shop_requests_total)", { tab: "explain" }));
    await waitForText(page, /0 of 12 series on the left[^]*on the right has no label pod/, "[data-matching]");
    await checkLooks(page, "explain");
    await button(page, "Use ignoring (pod) group_left").click();
    await waitForText(page, /\d %/, "[data-result]");
    await checkLooks(page, "table");

    await page.goto(queryUrl(url, "shop_errors_total / ignoring (pod) shop_requests_total", { tab: "explain" }));
    await waitForText(page, /ambiguous[^]*differ only in pod/, "[data-matching]");
    await waitForText(page, /–/, "[data-tree]");
    assert.ok(problems.splice(0).every((text) => text.includes("status of 422")));
  },
});
