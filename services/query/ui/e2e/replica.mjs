// One Prometheus of a pair is down. No data are missing, and all pages agree.

import assert from "node:assert/strict";
import { queryUrl, status, waitForText } from "./browser.mjs";

const DOWN = /Cluster east, replica a is down since \d\d:\d\d/;

export default (url) => ({
  async "a replica that is down is named on every page"(page) {
    await page.goto(queryUrl(url, "count by (cluster) (farview_hostile)"));
    const bar = status(page, "replica");
    await bar.waitFor();
    assert.match(await bar.innerText(), new RegExp(`Complete\\. ${DOWN.source}`));
    await waitForText(page, DOWN, "header");
    await page.goto(`${url}/endpoints`);
    await waitForText(page, DOWN);
  },

  async "series that only this replica has do not make its cluster missing"(page) {
    await page.goto(queryUrl(url, "up"));
    await waitForText(page, /Cluster east, replica a missing since/, "[data-status=missing]");
  },
});
