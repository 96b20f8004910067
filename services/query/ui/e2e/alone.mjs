// A query service without endpoints.
import assert from "node:assert/strict";
import { queryUrl, waitForText } from "./browser.mjs";

export default (url) => ({
  async "the pages say how to add an endpoint"(page) {
    for (const [address, text] of [
      [queryUrl(url, "up"), /0 series/],
      [`${url}/endpoints`, /No endpoints/],
    ]) {
      await page.goto(address);
      await waitForText(page, /has no endpoints[^]*--endpoint=/);
      await waitForText(page, text);
      assert.doesNotMatch(await page.locator("body").innerText(), /All sources up|Complete|There is no metric/);
    }
    await page.getByRole("button", { name: "Blocks" }).click();
    await waitForText(page, /--web\.blocks-url/, "header");
  },
});
