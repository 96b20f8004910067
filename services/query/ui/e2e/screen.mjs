// Takes the screenshot in the README from a running demo: `node screen.mjs URL BROWSER FILE`.

import { launch, queryUrl, runTests, status, waitForGraph } from "./browser.mjs";

const [url, executable, file] = process.argv.slice(2);
const TRAFFIC = "sum by (app) (rate(istio_requests_total[1h]))";

const browser = await launch(executable);
const failures = await runTests(browser, new URL(url).origin, {
  async "show the traffic of two weeks"(page) {
    await page.setViewportSize({ width: 1440, height: 880 });
    await page.goto(queryUrl(url, TRAFFIC, { tab: "graph", range_input: "2w" }));
    await status(page, "complete").waitFor();
    await waitForGraph(page);
    // Without the focus there is no blinking cursor.
    await page.keyboard.press("Escape");
    await page.waitForTimeout(500);
    await page.screenshot({ path: file });
  },
});
await browser.close();
if (failures) throw new Error(failures);
