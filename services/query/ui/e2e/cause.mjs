// One of six pods has begun to fail requests. The alert watches a recorded ratio that has no label for the pod.
import assert from "node:assert/strict";
import { checkLooks, waitForText } from "./browser.mjs";

export default (url) => ({
  async "three clicks lead from a firing alert to the pod, with nothing typed"(page) {
    await page.goto(`${url}/`);
    await page.getByRole("link", { name: "Alerts", exact: true }).click();
    await page.locator("[data-alert=ShopFails]").getByRole("link", { name: "Find the cause" }).click();
    const best = page.locator("[data-causes] li button").first();
    assert.match(await best.innerText(), /^\{pod="shop-4"\}\s+\d+ % of the rise/);
    await waitForText(page, /Threshold 5 %/, "[data-threshold]");
    await waitForText(page, /^shop:errors:ratio\{cluster="(east|west)", service="shop"\}\s*$/, ".cm-content");
    await page.locator("[data-mark]").waitFor({ state: "attached" });
    await checkLooks(page, "cause");
    await best.click();
    await waitForText(page, /^\{pod="shop-4"\}/, "[data-legend] tbody tr");
    assert.equal(await page.locator("[data-legend] tbody tr").count(), 6);
  },

  async "the strip of an alert links to its beginning"(page) {
    await page.goto(`${url}/alerts?search=TargetDown`);
    const row = page.locator("[data-alert] tbody tr", { hasText: "west" });
    const episode = row.getByRole("link", { name: /^Fired in west, active from/ }).first();
    await episode.waitFor();
    await checkLooks(page, "alert");
    await episode.click();
    await page.waitForURL(/g0\.expr=up%7Bcluster%3D%22west.*thresholds=0&g0\.mark=/);
    await waitForText(page, /warehouse/, "[data-legend]");
  },
});
