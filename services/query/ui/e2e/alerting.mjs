// The alerts of a ruler in a query service, with all sources up.

import assert from "node:assert/strict";
import { checkLooks, typeQuery, waitForText } from "./browser.mjs";
import { badDays } from "./history.mjs";

const RATIO = `rate(mesh_errors_total{service="checkout"}[5m]) / rate(mesh_requests_total{service="checkout"}[5m])`;

const cells = (page, row) => page.locator("[data-reasons] tbody tr").nth(row).locator("td").allInnerTexts();
const waitForReasons = (page) =>
  page.waitForFunction(() => {
    const all = [...document.querySelectorAll("[data-reasons] td")];
    return all.length && all.every((cell) => cell.innerText);
  });

export default (url) => ({
  async "an alert shows the values that make it fire"(page) {
    await page.goto(`${url}/alerts?search=DownEverywhere`);
    await waitForText(page, /warehouse is down in 2 clusters[^]*evaluated \d+ s ago, took/);
    await page.getByRole("button", { name: "Why?" }).click();
    await waitForReasons(page);
    assert.deepEqual((await cells(page, 0)).slice(1), ["does not hold", "holds", "holds"]);
    assert.deepEqual(await cells(page, 2), ["count by (job) (max by (job, cluster) (up) == 0)", "no series", "2", "2"]);
    await checkLooks(page, "why");
  },

  async "a new alert is tried over four weeks"(page) {
    await page.goto(`${url}/alerts`);
    await page.getByRole("link", { name: "Try an alert" }).click();
    for (const [label, text] of Object.entries({ for: "30m", Interval: "5m" })) {
      await page.getByLabel(label, { exact: true }).fill(text);
      await page.keyboard.press("Enter");
    }
    await page.getByText("4 weeks").click();
    await typeQuery(page, `${RATIO} > 0.1`);
    await page.getByRole("button", { name: "Try", exact: true }).click();
    // The four weeks may begin and end on a bad day.
    await waitForText(page, /would have fired (once|2 times), for \dh\w* in total and for 1 series[^]*for: 30m/);
    assert.equal(await page.getByRole("note").count(), 0);
    const row = page.locator("[data-firings] tbody tr", { hasText: "east" }).first();
    await checkLooks(page, "backtest");
    await row.getByRole("button", { name: "Why?" }).click();
    await waitForReasons(page);
    const day = /\d\d-\d\d/.exec(await page.locator("[data-reasons] thead").innerText())[0];
    assert.ok(
      badDays().some((bad) => bad.endsWith(day)),
      day,
    );
    assert.equal((await cells(page, 0))[2], "holds");
    assert.ok(Number.parseFloat((await cells(page, 1))[2]) > 0.1);
  },

  async "a trial tells a quiet alert from one without data"(page, problems) {
    const open = (expr, more) =>
      page.goto(`${url}/backtest?${new URLSearchParams({ expr, range: "1d", for: "10h", ...more })}`);
    await open(`${RATIO} > 0.1`);
    await waitForText(page, /would not have fired/);
    assert.equal(await page.getByRole("note").count(), 0);
    await open("mesh_erors_total > 1");
    await waitForText(page, /has no data in this time[^]*would not have fired/);
    // The trial ends at a multiple of the interval, and the targets are only known to have been down for 3 s.
    await open("up == 0", { interval: "3s" });
    await waitForText(page, /has no data before about[^]*pending without firing 2 times/);
    await open("sum(");
    await waitForText(page, /The expression is not valid/);
    assert.match(problems.splice(0).join(), /400/);
  },
});
