// The rules of a ruler in a query service, while the cluster west is missing.

import { checkLooks, waitForText } from "./browser.mjs";

export default (url) => ({
  async "rules name the missing source and the consequence"(page) {
    await page.goto(`${url}/rules`);
    await waitForText(page, /the alerts keep their state[^]*cluster="west"/, "[data-rule=DownEverywhere]");
    await waitForText(page, /nothing was recorded/, "[data-rule='global:up:count']");
    await waitForText(page, /evaluated with the other data[^]*cluster="west"/, "[data-rule=NoTargets]");
    await checkLooks(page, "rules-incomplete");
  },

  async "an alert without data is not shown as quiet"(page) {
    await page.goto(`${url}/alerts`);
    await waitForText(page, /2 rules have failed or lack data/);
    await waitForText(page, /1 firing[^]*data missing/, "[data-alert=DownEverywhere]");
    await waitForText(page, /inactive[^]*data missing/, "[data-alert=NoTargets]");
  },

  async "a trial says that data are missing"(page) {
    await page.goto(`${url}/backtest?expr=up==0&range=1d`);
    await waitForText(page, /The result may be incomplete[^]*cluster="west"/);
  },
});
