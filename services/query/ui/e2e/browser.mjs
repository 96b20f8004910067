// Runs tests in a browser. Every error that the browser reports and every request to another origin fails the test.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { chromium } from "playwright-core";

const ARGS = [
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--disable-quic",
  "--no-first-run",
];

const DESKTOP = { width: 1440, height: 900 };

export const launch = (executablePath) => chromium.launch({ executablePath, args: ARGS });

/**
 * Runs tests one after the other with empty browser storage, and returns their failures as text. `problems` collects the errors of the
 * browser; tests remove expected ones.
 */
export async function runTests(browser, origin, tests) {
  const context = await browser.newContext({
    viewport: DESKTOP,
    permissions: ["clipboard-read", "clipboard-write"],
    timezoneId: "UTC",
  });
  const page = await context.newPage();
  // This only ends a test that hangs. On a busy machine, a query over months takes long in a build without optimisation.
  page.setDefaultTimeout(120_000);
  const problems = [];
  page.on("console", (message) => message.type() === "error" && problems.push(message.text()));
  page.on("pageerror", (error) => problems.push(error.message));
  page.on("request", (request) => {
    const { protocol, origin: target } = new URL(request.url());
    if (!["data:", "blob:"].includes(protocol) && target !== origin) problems.push(`request to ${request.url()}`);
  });
  const failures = [];
  for (const [name, run] of Object.entries(tests)) {
    const start = performance.now();
    try {
      await run(page, problems);
      assert.deepEqual(problems, []);
    } catch (error) {
      const main = page.locator("main");
      const text = await main.innerText({ timeout: 1_000 }).catch(() => "");
      failures.push(
        `${name}: ${error.message}\nat ${page.url()}, which shows:\n${text.slice(0, 3_000)}\n${problems.join("\n")}`,
      );
      // The next test starts with a working page.
      problems.splice(0);
      await page.unrouteAll({ behavior: "ignoreErrors" });
      await context.setOffline(false);
    }
    console.log(`${((performance.now() - start) / 1_000).toFixed(1)} s ${name}`);
  }
  await context.close();
  return failures.join("\n\n");
}

const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

/**
 * Fails if the page has a serious accessibility problem with light or dark colours, or is too wide for a phone. Saves a screenshot of each
 * look in the folder `FARVIEW_SCREENSHOTS`, if that is set.
 */
export async function checkLooks(page, name) {
  const folder = process.env.FARVIEW_SCREENSHOTS;
  const save = (look) => folder && page.screenshot({ path: `${folder}/${name.replace(/\W+/g, "-")}.${look}.png` });
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    await checkAccessibility(page);
    await save(colorScheme);
  }
  await page.emulateMedia({ colorScheme: null });
  await page.setViewportSize({ width: 400, height: 900 });
  try {
    await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth);
  } finally {
    await save("narrow");
    await page.setViewportSize(DESKTOP);
  }
}

/** Fails if axe-core reports a serious accessibility problem in the current state of the page. */
export async function checkAccessibility(page) {
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(AXE);
  const violations = await page.evaluate(async () => {
    const { violations } = await globalThis.axe.run(document, { resultTypes: ["violations"] });
    return violations
      .filter(({ impact }) => impact === "serious" || impact === "critical")
      .map(
        ({ id, nodes }) =>
          `${id}: ${nodes
            .slice(0, 3)
            .map((node) => `${node.html}\n${node.failureSummary}`)
            .join("\n")}`,
      );
  });
  assert.deepEqual(violations, [], page.url());
}

// Without an interval, a function runs for every frame and keeps the page busy.
const POLLING = { polling: 200 };

/** Waits until an element contains text that matches a pattern. */
export const waitForText = (page, pattern, where = "main") =>
  page.waitForFunction(
    ([where, source]) => new RegExp(source).test(document.querySelector(where)?.innerText ?? ""),
    [where, pattern.source],
    POLLING,
  );

/** The status bar of a panel in a state, such as `complete` or `missing`. */
export const status = (page, state) => page.locator(`[data-status=${state}]`);

/** Waits until the graph contains a line. Lines are coloured; text and grid are grey. */
export const waitForGraph = (page) =>
  page.waitForFunction(
    () => {
      const canvas = document.querySelector("canvas");
      const { data = [] } = canvas?.getContext("2d").getImageData(0, 0, canvas.width, canvas.height) ?? {};
      for (let i = 0; i < data.length; i += 4) {
        const [red, green, blue] = [data[i], data[i + 1], data[i + 2]];
        if (data[i + 3] > 60 && (Math.abs(red - green) > 60 || Math.abs(green - blue) > 60)) return true;
      }
      return false;
    },
    undefined,
    POLLING,
  );

/** Replaces the text of the first editor. */
export async function typeQuery(page, text) {
  await page.locator("[data-editor=rich] .cm-content").first().fill(text);
  await page.keyboard.press("Escape");
}

/** Returns the URL of the query page with an expression. */
export const queryUrl = (url, expr, more = {}) => {
  const params = Object.entries({ expr, tab: "table", ...more }).map(([name, value]) => [`g0.${name}`, value]);
  return `${url}/query?${new URLSearchParams(params)}`;
};
