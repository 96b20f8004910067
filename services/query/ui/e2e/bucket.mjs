// The Blocks page of `farview tools bucket web`, without the right to mark blocks.

import assert from "node:assert/strict";
import { waitForText } from "./browser.mjs";

export default (url) => ({
  async "blocks can be seen, but not marked"(page) {
    await page.goto(`${url}/`);
    await waitForText(page, /blocks in 2 streams/);
    assert.equal(await page.locator("[data-next]").count(), 0, "only a compactor knows its next work");
    await page.goto(`${url}/blocks?show=table`);
    await page.locator("[data-blocks] tbody tr").first().getByRole("button").click();
    await waitForText(page, /Compaction level[^]*meta\.json/, "dialog");
    assert.equal(await page.getByLabel("Reason").count(), 0);
  },
});
