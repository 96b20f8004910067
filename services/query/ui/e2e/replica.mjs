// One Prometheus of a pair is down. The other one answers, and all pages warn.

import assert from "node:assert/strict";
import { queryUrl, status, waitForText } from "./browser.mjs";

const DOWN = /Cluster east, replica a is down since \d\d:\d\d.*\. Another replica answers for it/;

const background = (locator) => locator.evaluate((element) => globalThis.getComputedStyle(element).backgroundColor);

export default (url) => ({
  async "a replica that is down is named on every page"(page) {
    await page.goto(queryUrl(url, "count by (cluster) (farview_hostile)"));
    const bar = status(page, "replica");
    await bar.waitFor();
    assert.match(await bar.innerText(), DOWN);
    assert.doesNotMatch(await bar.innerText(), /Complete/);
    const amber = await background(page.locator("header [data-state=replica]"));
    assert.equal(await background(bar), amber);
    await page.goto(`${url}/endpoints`);
    await waitForText(page, DOWN);
    assert.equal(await background(page.locator("[data-sources=replica] > *")), amber);
  },

  async "the header has room for the state"(page) {
    await page.goto(`${url}/endpoints`);
    const badge = page.locator("header").getByText("1 replica down");
    const size = page.viewportSize();
    try {
      for (const width of [400, 1281, 1300, 1366, 1440, 1536]) {
        await page.setViewportSize({ ...size, width });
        assert.equal(await badge.evaluate((text) => text.scrollWidth - text.clientWidth), 0, `cut off at ${width} px`);
      }
    } finally {
      await page.setViewportSize(size);
    }
    await badge.click();
    await waitForText(page, DOWN, "[data-notifications]");
  },

  async "series that only this replica has do not make its cluster missing"(page) {
    await page.goto(queryUrl(url, "up"));
    await waitForText(page, /Cluster east, replica a missing since/, "[data-status=missing]");
  },
});
