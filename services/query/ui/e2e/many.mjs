// Measures a graph of 5,000 series from a real Prometheus: `node many.mjs BROWSER PROMETHEUS FARVIEW…`. `promtool` must be next to
// Prometheus. Each binary of Farview serves its own UI. Needs Linux.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { launch, queryUrl } from "./browser.mjs";

const [executable, prometheus, ...binaries] = process.argv.slice(2);
const SERIES = 5_000;
const MOVES = 30;
const end = Math.floor(Date.now() / 7_200_000) * 7_200 - 60;
const folder = mkdtempSync(join(tmpdir(), "farview-ui-"));
const servers = [];

/** Starts a server with the arguments for a free address, and waits until it is ready. */
async function start(program, argsFor) {
  const socket = createServer().listen(0, "127.0.0.1");
  await once(socket, "listening");
  const address = `127.0.0.1:${socket.address().port}`;
  await once(socket.close(), "close");
  const server = spawn(program, argsFor(address), { stdio: "ignore" });
  servers.push(server);
  for (let i = 0; i < 600 && server.exitCode === null; i++) {
    if ((await fetch(`http://${address}/-/ready`).catch(() => undefined))?.ok)
      return { url: `http://${address}`, pid: server.pid };
    await setTimeout(100);
  }
  throw new Error(`${program} is not ready`);
}

/** Writes an hour with a sample every 30 s. */
function writeBlock() {
  const file = join(folder, "samples");
  for (let i = 0; i < SERIES; i++) {
    const lines = Array.from(
      { length: 121 },
      (_, n) => `many{pod="pod-${i}"} ${i + 20 * Math.sin(i + n / 5)} ${end - 3_600 + 30 * n}\n`,
    );
    appendFileSync(file, lines.join(""));
  }
  appendFileSync(file, "# EOF\n");
  execFileSync(join(dirname(prometheus), "promtool"), ["tsdb", "create-blocks-from", "openmetrics", file, folder]);
}

async function measure(browser, { url, pid }) {
  const session = await browser.newBrowserCDPSession();
  /** Returns the elapsed time, and the CPU time of all processes of the browser and of Farview, in seconds. */
  const clocks = async () => {
    const { processInfo } = await session.send("SystemInfo.getProcessInfo");
    const [user, system] = readFileSync(`/proc/${pid}/stat`, "utf8").split(" ").slice(13).map(Number);
    return [performance.now() / 1_000, processInfo.reduce((sum, one) => sum + one.cpuTime, 0), (user + system) / 100];
  };
  const cost = async (action) => {
    const before = await clocks();
    await action();
    return (await clocks()).map((value, i) => value - before[i]);
  };
  const page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
  const painted = () =>
    page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
  const load = await cost(async () => {
    await page.goto(queryUrl(url, "many", { tab: "graph", end_input: end }));
    await page.locator("canvas").waitFor({ timeout: 300_000 });
    await painted();
  });
  const { x, y } = await page.locator("canvas").boundingBox();
  const [, hover] = await cost(async () => {
    for (let i = 0; i < MOVES; i++) await page.mouse.move(x + 100 + 30 * i, y + 50 + 7 * i).then(painted);
  });
  await page.close();
  const [elapsed, inBrowser, inServer] = load.map((seconds) => seconds.toFixed(1));
  return `first picture after ${elapsed} s (CPU: browser ${inBrowser} s, Farview ${inServer} s), ${Math.round((1_000 * hover) / MOVES)} ms CPU for a move of the pointer`;
}

const browser = await launch(executable);
try {
  writeBlock();
  writeFileSync(join(folder, "empty.yml"), "");
  const source = await start(prometheus, (address) => [
    `--web.listen-address=${address}`,
    `--config.file=${folder}/empty.yml`,
    `--storage.tsdb.path=${folder}`,
  ]);
  for (const binary of binaries) {
    const farview = await start(binary, (address) => [
      "all",
      `--http-address=${address}`,
      "--grpc-address=127.0.0.1:0",
      `--prometheus.url=${source.url}`,
    ]);
    for (let run = 0; run < 3; run++) console.log(`${binary}: ${await measure(browser, farview)}`);
  }
} finally {
  await browser.close();
  await Promise.all(servers.map((server) => server.kill("SIGKILL") && once(server, "exit")));
  rmSync(folder, { recursive: true });
}
