// The query page, with all sources up.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { checkAccessibility, queryUrl, status, typeQuery, waitForGraph, waitForText } from "./browser.mjs";

const BUCKETS = "sum by (le) (rate(mesh_request_duration_seconds_bucket[5m]))";

export default (url) => ({
  async "completion suggests metrics and keeps Enter for running"(page) {
    await page.goto(`${url}/`);
    await page.locator("[data-editor=rich]").waitFor();
    // The editor has the focus. It suggests metrics of the servers, with their help text.
    await page.keyboard.type("farview_host", { delay: 20 });
    await page.locator(".cm-tooltip-autocomplete li", { hasText: "farview_hostile" }).waitFor();
    await page.getByText("A text that wants to be more").waitFor();
    // For a moment after the suggestions appear, the editor ignores keys that accept one.
    await page.waitForTimeout(100);
    await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");

    await status(page, "complete").waitFor();
    assert.match(await status(page, "complete").innerText(), /(\d) of \1 endpoints responded/);
    const table = page.locator("[data-result]");
    assert.match(await table.innerText(), /<img src=x onerror=/, "HTML in a label value is shown as text");
    assert.equal(await page.locator("main img").count(), 0);

    // After a closing bracket operators are suggested, but Enter runs the query.
    await page.goto(`${url}/query`);
    await page.locator("[data-editor=rich]").waitFor();
    await page.keyboard.type("count(farview_hostile)", { delay: 20 });
    await page.locator(".cm-tooltip-autocomplete li").first().waitFor();
    await page.waitForTimeout(100);
    await page.keyboard.press("Enter");
    await status(page, "complete").waitFor();
    assert.equal(await page.locator(".cm-content").innerText(), "count(farview_hostile)");
  },

  async "text that is typed while the code editor loads stays in order"(shared) {
    // The script runs whenever this page is loaded.
    const page = await shared.context().newPage();
    await page.addInitScript(() => {
      const observer = new MutationObserver(() => {
        if (!document.querySelector(".cm-content")) return;
        observer.disconnect();
        document.execCommand("insertText", false, "u");
      });
      observer.observe(document, { childList: true, subtree: true });
    });
    await page.goto(`${url}/query`);
    await page.locator("[data-editor=rich]").waitFor();
    await page.getByText("u", { exact: true }).waitFor();
    await page.keyboard.type("p");
    await page.getByText("up", { exact: true }).waitFor();
    await page.close();
  },

  async "an outdated result is never shown as current"(page, problems) {
    // Chromium can lose a request that starts while interception is turned on or off. The route therefore stays.
    let hold;
    await page.route("**/api/v1/query_range*", (route) => (hold ? hold(route) : route.continue()));
    await page.goto(queryUrl(url, "up"));
    await status(page, "complete").waitFor();
    await typeQuery(page, "count(up)");
    await waitForText(page, /Not run yet[^]*Showing the result of up/);
    // Every option also runs the text in the editor.
    await page.getByText("Graph", { exact: true }).click();
    await status(page, "complete").waitFor();
    assert.match(page.url(), /g0\.expr=count%28up%29&g0\.tab=graph/);
    await waitForGraph(page);

    // A query that hangs can be cancelled.
    const held = new Promise((resolve) => {
      hold = resolve;
    });
    await typeQuery(page, "sum(up)");
    await page.getByText("Run", { exact: true }).click();
    await held;
    await waitForText(page, /Running…[^]*Showing the result of count\(up\)/);
    await page.getByRole("button", { name: "Cancel" }).click();
    await waitForText(page, /Cancelled[^]*Showing the result of count\(up\)/);
    hold = undefined;

    await page.context().setOffline(true);
    await page.getByText("Run", { exact: true }).click();
    await waitForText(page, /Offline/);
    assert.equal(await status(page, "complete").count(), 0);
    await page.context().setOffline(false);
    problems.splice(0);
    await page.getByText("Run", { exact: true }).click();
    await status(page, "complete").waitFor();
  },

  async "read and zoom a graph with the keyboard"(page) {
    await page.goto(queryUrl(url, "mesh_active_connections", { tab: "graph" }));
    await waitForGraph(page);
    await page.getByRole("application").focus();
    await page.keyboard.press("ArrowLeft");
    await waitForText(page, /\d+\n[^]*service="\w+"/, "[data-tooltip]");
    const before = page.url();
    await page.keyboard.press("+");
    await page.waitForFunction((before) => window.location.href !== before, before);
    await status(page, "complete").waitFor();
    await page.goBack();
    assert.equal(page.url(), before);
    await status(page, "complete").waitFor();
    assert.match(await page.locator("[data-legend] tbody tr").first().innerText(), /search/, "sorted by the maximum");
    // The URL contains the whole state of the page.
    await page.reload();
    await waitForGraph(page);
    await checkAccessibility(page);
  },

  async "a step that hides peaks causes a warning"(page) {
    await page.goto(queryUrl(url, "rate(mesh_errors_total[1h])", { tab: "graph", range_input: "90d" }));
    await waitForText(page, /\[1h\] is shorter than the step of \w+: peaks may be missing/);
    await page.getByRole("button", { name: "Use a step of 1h" }).click();
    await page.waitForFunction(() => !document.querySelector("[data-step-warning]"));
    assert.match(page.url(), /res_step=3600/);
  },

  async "one graph shows several expressions and last week"(page) {
    await page.goto(queryUrl(url, "mesh_active_connections", { tab: "graph" }));
    await waitForGraph(page);
    await page.getByRole("button", { name: "Actions" }).click();
    await page.getByRole("button", { name: "Add an expression" }).click();
    await page.locator("[data-editor=rich]").nth(1).waitFor();
    // The new editor has the focus.
    await page.keyboard.type("count(up)");
    await page.keyboard.press("Escape");
    await page.keyboard.press("Escape");
    await page.getByText("Run", { exact: true }).click();
    await waitForText(page, /A mesh_active_connections\{[^]*B count\(up\)/, "[data-legend]");
    const compared = page.waitForRequest((request) => {
      const params = new URL(request.url()).searchParams;
      return request.url().includes("query_range") && Number(params.get("end")) < Date.now() / 1_000 - 604_000;
    });
    await page.getByRole("button", { name: "Display" }).click();
    await page.getByRole("switch", { name: "Compare with last week" }).click();
    await compared;
    await status(page, "complete").waitFor();
    await page.getByRole("switch", { name: "Show the difference" }).click();
    await waitForText(page, /Difference to 1w earlier/);
    assert.equal(await page.locator("[data-legend] tbody tr").count(), 8, "a line for each service");
  },

  async "the axis, the legend and the tenant can be changed"(page) {
    await page.goto(queryUrl(url, "mesh_active_connections", { tab: "graph" }));
    await waitForGraph(page);
    await page.getByRole("button", { name: "Display" }).click();
    for (const [label, text] of [
      ["Y axis minimum", "-7"],
      ["Y axis maximum", "4321"],
      ["Legend format", "to {{service}}"],
    ]) {
      await page.getByLabel(label).fill(text);
      await page.keyboard.press("Enter");
    }
    await waitForText(page, /to search/, "[data-legend]");
    await page.getByLabel("Group legend by label").fill("cluster");
    await page.keyboard.press("Enter");
    await waitForText(page, /cluster="west"\s+4 series/, "[data-legend]");
    await page.waitForFunction(() => /y_axis_min=-7&g0.y_axis_max=4321/.test(window.location.search));
    await page.keyboard.press("Escape");
    const forTenant = page.waitForRequest((request) => request.headers()["thanos-tenant"] === "team-a");
    await page.getByRole("button", { name: "Options" }).click();
    await page.getByLabel("Tenant", { exact: true }).fill("team-a");
    await page.keyboard.press("Enter");
    await forTenant;
    await status(page, "complete").waitFor();
  },

  async "histograms are heat maps, and exemplars link to traces"(page) {
    await page.goto(queryUrl(url, BUCKETS, { tab: "graph" }));
    await waitForGraph(page);
    await page.getByRole("button", { name: "Display" }).click();
    await page.getByText("Heat map").click();
    await page.locator("[data-heatmap]").waitFor();
    await page.goto(queryUrl(url, "rate(prometheus_http_request_duration_seconds[1m])", { tab: "graph" }));
    await page.locator("[data-heatmap]").first().waitFor();
    await page.goto(queryUrl(url, "histogram_quantile(0.9, " + BUCKETS + ")", { tab: "graph", show_exemplars: 1 }));
    await page.locator("[data-exemplar]").last().dispatchEvent("click");
    await page.getByLabel("URL of traces").fill("https://traces.example/{trace_id}");
    await page.keyboard.press("Enter");
    const link = page.getByRole("link", { name: "Open the trace" });
    assert.match(await link.getAttribute("href"), /^https:\/\/traces\.example\/[0-9a-f]{32}$/);
  },

  async "times can be selected or typed as words, in any time zone"(page) {
    await page.goto(queryUrl(url, "up", { tab: "graph", range_input: "2h" }));
    await status(page, "complete").waitFor();
    await page.getByRole("button", { name: "Time: Last 2h" }).click();
    await page.getByRole("button", { name: "1h", exact: true }).click();
    await page.getByRole("button", { name: "Time: Last 1h" }).click();
    await page.getByRole("textbox", { name: "To", exact: true }).fill("yesterday 14:00");
    await page.keyboard.press("Enter");
    await page.waitForFunction(() => /end_input=[\d-]+\+14%3A00%3A00/.test(window.location.search));
    await page.keyboard.press("Escape");
    await page.getByLabel("Time zone").selectOption("Asia/Tokyo");
    await page.getByRole("button", { name: /^Time: .*23:00$/ }).waitFor();
    await page.getByLabel("Time zone").selectOption("local");
  },

  async "tables can be filtered, sorted and downloaded"(page) {
    await page.goto(queryUrl(url, "mesh_requests_total"));
    await status(page, "complete").waitFor();
    await page.getByRole("button", { name: '"payment"' }).first().click();
    await page.getByRole("button", { name: 'Only this value: service="payment"' }).click();
    await waitForText(page, /mesh_requests_total\{service="payment"\}/, "[data-editor]");
    await page.waitForFunction(() => !document.querySelector("[data-result]")?.innerText.includes("cart"));
    await page.goto(queryUrl(url, "mesh_requests_total"));
    await page.getByRole("columnheader", { name: "Value" }).getByRole("button").click();
    await page.locator("th[aria-sort=descending]", { hasText: "Value" }).waitFor();
    assert.match(await page.locator("[data-result] tbody tr").first().innerText(), /search/);

    for (const [name, begins] of [
      ["CSV", /^__name__,cluster,/],
      ["JSON", /^\{"status":"success"/],
    ]) {
      await page.getByRole("button", { name: "Actions" }).click();
      const [file] = await Promise.all([
        page.waitForEvent("download"),
        page.getByRole("button", { name: `Download as ${name}` }).click(),
      ]);
      assert.match(readFileSync(await file.path(), "utf8"), begins);
    }
    await page.getByRole("button", { name: "Actions" }).click();
    await page.getByRole("button", { name: "Copy the link" }).click();
    const link = await page.evaluate(() => navigator.clipboard.readText());
    assert.match(link, /g0\.end_input=\d{4}-/, "the link has a fixed time");
  },

  async "of many series, the largest are drawn and come first"(page) {
    await page.route("**/api/v1/query_range?query=many*", (route) => {
      const start = Number(new URL(route.request().url()).searchParams.get("start"));
      const result = Array.from({ length: 400 }, (_, i) => ({
        metric: { series: `s${i}` },
        values: [[start, `${i}`]],
      }));
      const body = JSON.stringify({ status: "success", data: { resultType: "matrix", result } });
      return route.fulfill({ body, contentType: "application/json" });
    });
    await page.goto(queryUrl(url, "many", { tab: "graph" }));
    await waitForText(page, /Showing the largest 100 of 400 series/);
    assert.match(await page.locator("[data-legend] tbody tr").first().innerText(), /s399/);
  },

  async "an empty result comes with a correction"(page) {
    await page.goto(queryUrl(url, "sum(rate(mesh_request_total[5m]))"));
    await waitForText(page, /There is no metric mesh_request_total\. Did you mean/);
    await page.getByRole("button", { name: "mesh_requests_total" }).click();
    await page.locator("[data-result]").waitFor();
    await page.goto(queryUrl(url, 'up{job="promethius"}'));
    await page.getByRole("button", { name: 'job="prometheus"' }).click();
    await page.locator("[data-result]").waitFor();
    // The history has one sample per minute. The first real scrape can follow it sooner.
    const earlier = new Date(Date.now() - 3_600_000).toISOString().slice(0, 19).replace("T", " ");
    await page.goto(queryUrl(url, "rate(mesh_requests_total[1m])", { moment_input: earlier }));
    await waitForText(page, /one sample every 1m: \[1m\] is too short/);
    await page.getByRole("button", { name: "Use [4m]" }).click();
    await page.locator("[data-result]").waitFor();
    // The data end between two steps of the search, which are 2 hours apart.
    const tomorrow = new Date(Date.now() + 25 * 3_600_000).toISOString().slice(0, 19).replace("T", " ");
    await page.goto(queryUrl(url, "mesh_requests_total", { moment_input: tomorrow }));
    await waitForText(page, /mesh_requests_total has data only until about /);
    await page.getByRole("button", { name: "Go to this time" }).click();
    await page.locator("[data-result]").waitFor();
  },

  async "explain the parts of an expression and the cost of a query"(page) {
    await page.goto(queryUrl(url, "sum by (service) (rate(mesh_requests_total[5m]))", { tab: "explain" }));
    await waitForText(page, /sum by \(service\)[^]*\s4\n[^]*rate\(mesh_requests_total\[5m\]\)\s+8/, "[data-tree]");
    await page.locator("[data-operators]").waitFor();
    await page.getByRole("button", { name: "Details" }).click();
    await page.locator("[data-trace]").waitFor();
    await checkAccessibility(page);
  },

  async "earlier queries are remembered"(page) {
    await page.goto(queryUrl(url, "up"));
    await page.locator("[data-editor=rich]").waitFor();
    await page.getByText("Run", { exact: true }).click();
    await page.getByRole("button", { name: "Recent queries and favourites" }).click();
    await page.getByRole("button", { name: "Add to favourites" }).first().click();
    await page.goto(`${url}/query`);
    await waitForText(page, /No query run yet[^]*Favourites\s+up[^]*Recent queries/);
    await checkAccessibility(page);
  },

  async "long tables only render visible rows"(page) {
    const result = Array.from({ length: 5_000 }, (_, i) => ({ metric: { series: `s${i}` }, value: [1, `${i}`] }));
    const body = JSON.stringify({ status: "success", data: { resultType: "vector", result } });
    await page.route("**/api/v1/query?query=many*", (route) =>
      route.fulfill({ body, contentType: "application/json" }),
    );
    await page.goto(queryUrl(url, "many"));
    await waitForText(page, /5,000 series/);
    const rows = page.locator("[data-result] tbody tr");
    assert.ok((await rows.count()) < 500, "only visible rows are rendered");
    // Rows are reused for other series when the table is scrolled, but the focus stays with its series.
    await page.getByRole("button", { name: '"s1"', exact: true }).focus();
    await page.mouse.wheel(0, 1e6);
    await page.getByText('"s4999"').waitFor();
    assert.ok((await rows.count()) < 500);
    assert.equal(await page.locator("[data-result] :focus").count(), 0);
    assert.match(await rows.last().innerText(), /^\{series="s4999"\}\s+4999$/);
    await page.getByRole("button", { name: '"s4998"' }).press("Enter");
    await page.getByRole("button", { name: 'Only this value: series="s4998"' }).waitFor();
    await page.keyboard.press("Escape");
  },
});
