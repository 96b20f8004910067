// The Blocks page of a compactor. One of two streams has a corrupt block.

import assert from "node:assert/strict";
import { checkAccessibility, checkLooks, waitForText } from "./browser.mjs";

export default (url) => ({
  async "the page shows all streams and what is blocked"(page) {
    await page.goto(`${url}/`);
    await waitForText(page, /blocks in 2 streams/);
    await waitForText(page, /1 block is not compacted[^]*farview tools bucket mark --marker=no-compact-mark\.json/);
    assert.deepEqual(await page.locator("nav a").allInnerTexts(), ["Blocks"]);
    assert.equal(await page.locator("[data-stream]").count(), 2);
    assert.equal(await page.locator("[data-state=blocked]").count(), 1);
    await waitForText(page, /[1-9][\d.]* [kM]B for each of the newest days/, "[data-bucket-growth]");
    await waitForText(page, /To be deleted, from [^\t]+\s+[1-9]\d* blocks/, "[data-next]");
    await checkLooks(page, "blocks");
  },

  async "streams are found by their labels"(page) {
    await page.goto(`${url}/blocks?search=west`);
    await waitForText(page, /cluster="west"/);
    assert.equal(await page.locator("[data-stream]").count(), 1);
    await page.getByRole("searchbox").fill("nowhere");
    await waitForText(page, /No block matches the filter/);
  },

  async "the table sorts the blocks and opens their details"(page) {
    await page.goto(`${url}/loaded?show=table&sort=size&search=east`);
    const first = page.locator("[data-blocks] tbody tr").first();
    assert.equal(await page.locator("th[aria-sort=descending]").innerText(), "Size ↓");
    await checkAccessibility(page);
    await first.getByRole("button").click();
    const dialog = page.getByRole("dialog");
    await waitForText(page, /Compaction level[^]*Samples[^]*meta\.json and \d+ files/, "dialog");
    await checkAccessibility(page);
    const exclude = dialog.getByRole("button", { name: "Exclude from compaction" });
    assert.ok(await exclude.isDisabled(), "a reason is required");
    await dialog.getByLabel("Reason").fill("under investigation");
    await exclude.click();
    await waitForText(page, /Excluded from compaction since [^]*under investigation[^]*--remove/, "dialog");
    await page.keyboard.press("Escape");
    await waitForText(page, /1\s+excluded/, "[data-counts]");
  },
});
