// The pages of a ruler, while the cluster west is missing. A request to an API that only query services have would fail the tests.

import assert from "node:assert/strict";
import { checkLooks, waitForText } from "./browser.mjs";

export default (url) => ({
  async "a ruler shows its alerts and groups"(page) {
    await page.goto(`${url}/?search=DownEverywhere`);
    await waitForText(page, /the alerts keep their state[^]*cluster="west"[^]*warehouse is down in 2 clusters/);
    assert.deepEqual(await page.locator("nav a").allInnerTexts(), ["Alerts", "Rules"]);
    assert.equal(await page.locator("main a").count(), 0, "a ruler has no graphs");
    await checkLooks(page, "ruler-alerts");
    await page.getByRole("link", { name: "Rules" }).click();
    await waitForText(page, /global\.yaml, every 2s, evaluated \d+ s ago, took .*, by rule-\d/);
    await checkLooks(page, "ruler-rules");
  },
});
