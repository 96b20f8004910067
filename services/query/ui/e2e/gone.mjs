// One of two Prometheus servers behind a DNS name is down.

import assert from "node:assert/strict";
import { checkAccessibility, waitForText } from "./browser.mjs";

export default (url) => ({
  async "an endpoint can be declared gone for good"(page) {
    await page.goto(`${url}/endpoints`);
    await waitForText(page, /sidecar, missing for[^]*replica="a"/, "[data-absent]");
    await checkAccessibility(page);
    const button = page.getByRole("button", { name: /^Gone for good/ });
    page.removeAllListeners("dialog");
    page.once("dialog", (dialog) => dialog.dismiss());
    await button.click();
    const { data } = await (await page.request.get(`${url}/api/v1/endpoints`)).json();
    assert.equal(data.absent.length, 1, "nothing changes without a confirmation");
    page.once("dialog", (dialog) => dialog.accept());
    await button.click();
    await button.waitFor({ state: "detached" });
    await waitForText(page, /All sources up/);
  },
});
