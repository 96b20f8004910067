// Takes the screenshot in the README from a running demo: `node screen.mjs URL BROWSER FILE`.

import { launch, queryUrl, runTests, status, waitForGraph } from "./browser.mjs";

const [url, executable, file] = process.argv.slice(2);
const rate = (matchers) => `sum by (app) (rate(istio_requests_total{${matchers}}[1h]))`;
const RATIO = `${rate('response_code="503"')} / ${rate('cluster!="edge"')}`;

const browser = await launch(executable);
const failures = await runTests(browser, new URL(url).origin, {
  async "show the error ratios of two weeks"(page) {
    await page.setViewportSize({ width: 1440, height: 800 });
    // With this limit, the usual errors of all services are visible beside a bad day.
    await page.goto(queryUrl(url, RATIO, { tab: "graph", range_input: "2w", y_axis_max: 0.02 }));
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
