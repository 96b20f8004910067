// The bucket does not respond, so that queries for old data hang.

import { queryUrl, status, waitForText } from "./browser.mjs";

export default (url) => ({
  async "cancel a query of another user"(page, problems) {
    const other = await page.context().newPage();
    await other.goto(`${url}/queries`);
    await page.goto(queryUrl(url, "count(mesh_errors_total offset 20d)"));
    await waitForText(page, /Running…/);
    await other.bringToFront();
    const row = other.locator("[data-queries=running] tr", { hasText: "mesh_errors_total" });
    await row.getByRole("button", { name: "Cancel" }).click();
    await status(page, "cancelled").waitFor();
    await other.close();
    // The browser reports the failed request.
    problems.splice(0);
  },
});
