// What the tests in Chromium share: three nodes with TLS, users and data, and the browser. Starting them is slow, so all
// of these tests run in one process.

import axe from "axe-core";
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { button, launch, openPage, pathOf, startCluster } from "./harness.js";

/** The verdict when all nodes run. */
export const HEALTHY = "3 nodes, every shard has 3 up-to-date copies";
/** A name that must stay text. */
export const HOSTILE = "<img src=x onerror=alert(1)>'&#?";
/** A document with a value of every type. */
const ALL_TYPES = `{_id: 1, note: "before", "10": 1, "2": {b: 1, "0": 2}, small: NumberLong(1), large: NumberLong("9007199254740993"),
  doubles: [1.0, -0.0, 0.1, 1e300, NaN, -Infinity], decimal: NumberDecimal("1.50"), dates: [ISODate("1815-12-10"), ISODate(9007199254740993)],
  others: [ObjectId(), UUID(), BinData(128, "aGk="), /a.b/i, Timestamp(4294967295, 1), MinKey(), MaxKey(), Code("f", {a: 1}), null, "$note"]}`;

export const [cluster, browser] = await Promise.all([startCluster(3, "require"), launch()]);
after(() => Promise.all([browser.close(), cluster.stop()]));
export const cities = readFileSync(pathOf("data/cities.jsonl"), "utf8").split("\n", 1200);
const inserts = [0, 200, 400, 600, 800, 1000].map((start) => `insert cities [${cities.slice(start, start + 200)}]`);
await cluster.psdb("balancer", "stop");
await cluster.shell("geo", ...inserts, `insert types ${ALL_TYPES}`);
await cluster.shell(
  "admin",
  'db.runCommand({createUser: "reader", pwd: "secret", roles: [{role: "read", db: "geo"}]})',
  'db.runCommand({createUser: "monitor", pwd: "secret", roles: ["clusterMonitor"]})',
);

/** What the pages must not do. */
export const complaints = [];

/** Opens a page of the first node. Returns it with its `dialog`, and the functions for the scenarios on it. */
export async function openStage() {
  const page = await openPage(browser, cluster.urls[0], complaints);
  const dialog = page.getByRole("dialog");

  function scenario(name, steps) {
    test(name, async (context) => {
      try {
        await steps(context);
      } catch (error) {
        console.error(
          `"${name}" failed with this on the page:\n${(await page.innerText("body")).slice(0, 3000)}`,
          complaints,
        );
        throw error;
      }
      assert.deepEqual(complaints.splice(0), []);
    });
  }

  /** Runs axe-core in both themes, of which the second can only differ in its colours, and tries a phone's width. */
  async function checkAccessibility() {
    if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
    for (const [colorScheme, runOnly] of [["light"], ["dark", ["color-contrast", "link-in-text-block"]]]) {
      await page.emulateMedia({ colorScheme });
      await page.waitForFunction((scheme) => document.documentElement.style.colorScheme === scheme, colorScheme);
      const violations = await page.evaluate(async (options) => (await window.axe.run(options)).violations, {
        runOnly,
        resultTypes: ["violations"],
        preload: false,
      });
      assert.deepEqual(
        violations.map(({ id, nodes: [first] }) => `${id}: ${first.html} ${first.failureSummary}`),
        [],
      );
    }
    const desktop = page.viewportSize();
    await page.setViewportSize({ width: 375, height: 700 });
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    await page.setViewportSize(desktop);
    assert.equal(width, 375);
  }

  /** Presses the dialog's main button, and waits until that has succeeded. */
  async function confirm(verb) {
    await button(dialog, verb).last().click();
    await dialog.waitFor({ state: "detached" });
  }

  return { page, dialog, scenario, checkAccessibility, confirm };
}

/** The page of `browser.test.js`. It is opened here, because no file may wait after the first test is registered. */
export const stage = await openStage();
/** The page of `history.test.js`. */
export const historyStage = await openStage();
