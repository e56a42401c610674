// The measurements of `bench/run console`, on three nodes with TLS and users, 12 shards, and a load of a fixed rate.
//
// First paint is the median of loads with an empty cache, by the browser's own clock.
//
// One page costs less CPU time than a node's use varies from second to second. So the requests with which the real page
// polls are recorded for each view, and replayed as if many pages were open. Short periods with and without them
// alternate, which cancels slow changes of the machine. The difference, divided by the number of pages, is the cost of
// one page. Each replayed request has a full TLS handshake. On a machine without spare CPU time the pages displace the
// load, and the difference is too small. Such a measurement is marked, and does not pass.

import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { Agent, request } from "node:https";
import { cpus } from "node:os";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { launch, openPage, sees, signIn, startCluster, visit } from "./harness.js";

const VIEWS = ["overview", "cluster", "data", "operations", "log"];
const OPERATIONS_PER_NODE_AND_SECOND = Number(process.argv[2] ?? 200);
const LOADS = 9;
const PAGES = 20;
const PAIRS = 10;
const FIRST_PAINT_MS_MAX = 300;
const CPU_PERCENT_MAX = 1;
const BUSY_SHARE_MAX = 0.85;

const sum = (values) => values.reduce((total, value) => total + value, 0);
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

/** The mean, and two standard errors of it. */
function estimate(values) {
  const mean = sum(values) / values.length;
  const variance = sum(values.map((value) => (value - mean) ** 2)) / (values.length - 1);
  return { mean, error: 2 * Math.sqrt(variance / values.length) };
}

/** Milliseconds until the first content is painted, and until the frame with the cluster's health. */
async function paintTimes(browser, url, storageState) {
  const page = await openPage(browser, "about:blank", [], { storageState });
  await page.addInitScript(() => {
    window.health = new Promise(function look(resolve) {
      requestAnimationFrame(() => (document.querySelector(".verdict") ? resolve(performance.now()) : look(resolve)));
    });
    window.paint = new Promise((resolve) => {
      const observe = (list) =>
        list.getEntriesByName("first-contentful-paint").forEach(({ startTime }) => resolve(startTime));
      new PerformanceObserver(observe).observe({ type: "paint" });
    });
  });
  await sleep(1000); // The browser is busy with its new window.
  await page.goto(url);
  const times = await page.evaluate(() => Promise.all([window.paint, window.health]));
  await page.context().close();
  return times;
}

/** The requests that a view repeats, and the time between repetitions. */
async function recordPolls(page, view) {
  await visit(page, view);
  await sleep(1500);
  const responses = new Map();
  const record = (response) => responses.set(Object.keys(response.request().postDataJSON().command)[0], response);
  page.on("response", record);
  await sleep(7000);
  page.off("response", record);
  const [periodMs] = Object.values((await responses.get("psdbHealth").json()).refreshMs).map(Number);
  const sent = [...responses.values()].map((response) => response.request());
  const polls = await Promise.all(
    sent.map(async (each) => ({ url: each.url(), headers: await each.allHeaders(), body: each.postData() })),
  );
  return { view, polls, periodMs };
}

async function replay({ url, headers, body }, agent) {
  const [response] = await once(
    request(url, { method: "POST", headers: { ...headers, "accept-encoding": "identity" }, agent }).end(body),
    "response",
  );
  const { errmsg } = await json(response);
  if (errmsg) throw new Error(errmsg);
}

/** The nanoseconds for which each thread of a process has run. The figure of the whole process is in steps of 10 ms. */
function threadTimes(pid) {
  return new Map(
    readdirSync(`/proc/${pid}/task`).flatMap((thread) => {
      try {
        return [[thread, parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, "utf8"))]];
      } catch {
        return []; // The thread has ended.
      }
    }),
  );
}

/** The percentage of a core that each node uses in one period with this many pages. */
async function cpuPercent(pids, { polls, periodMs }, pages, agent) {
  const before = pids.map(threadTimes);
  const onePage = (_, index) =>
    sleep((index * periodMs) / pages).then(() => Promise.all(polls.map((poll) => replay(poll, agent))));
  await Promise.all([sleep(periodMs), ...Array.from({ length: pages }, onePage)]);
  const nanoseconds = (pid, node) =>
    sum([...threadTimes(pid)].map(([thread, time]) => time - (before[node].get(thread) ?? 0)));
  return pids.map((pid, node) => (100 * nanoseconds(pid, node)) / (periodMs * 1e6));
}

/** The milliseconds for which the average core has been busy. */
const busyMs = () => sum(cpus().map(({ times }) => times.user + times.nice + times.sys)) / cpus().length;

async function costOfOnePage(pids, recording, agent) {
  const differences = pids.map(() => []);
  for (let pair = 0; pair < PAIRS; pair++) {
    const closed = await cpuPercent(pids, recording, 0, agent);
    const open = await cpuPercent(pids, recording, PAGES, agent);
    differences.forEach((values, node) => values.push((open[node] - closed[node]) / PAGES));
  }
  return differences.map(estimate);
}

const [cluster, browser] = await Promise.all([startCluster(3, "require"), launch()]);
await cluster.shell("shop", 'db.createCollection("orders")');
await cluster.psdb("reshard", "shop.orders", "--shards", "12");
await cluster.call("load", OPERATIONS_PER_NODE_AND_SECOND);
const page = await openPage(browser, cluster.urls[0]);
await signIn(page, cluster);
await sees(page, "every shard has");
const recordings = [];
for (const view of VIEWS) recordings.push(await recordPolls(page, view));
const session = await page.context().storageState();
await page.close();

const loads = [];
while (loads.length < LOADS) loads.push(await paintTimes(browser, cluster.urls[0], session));
await browser.close();
const [paint, health] = [0, 1].map((column) => Math.round(median(loads.map((times) => times[column]))));
console.log(`First paint after ${paint} ms (limit: ${FIRST_PAINT_MS_MAX} ms), the cluster's health after ${health} ms`);
if (paint >= FIRST_PAINT_MS_MAX) process.exitCode = 1;

console.log(`Percent of a core for one page, on its own node and on the two others (limit: ${CPU_PERCENT_MAX}):`);
const pids = await Promise.all([1, 2, 3].map((node) => cluster.call("pid", node)));
const agent = new Agent({ ca: readFileSync(cluster.authorities), maxCachedSessions: 0 });
for (const recording of recordings) {
  const [busy, started] = [busyMs(), performance.now()];
  const costs = await costOfOnePage(pids, recording, agent);
  const saturated = busyMs() - busy > BUSY_SHARE_MAX * (performance.now() - started);
  console.log(
    recording.view.padEnd(12),
    ...costs.map(({ mean, error }) => `${mean.toFixed(3)} ± ${error.toFixed(3)}`.padStart(16)),
    saturated ? "  not valid: the machine was too busy" : "",
  );
  if (saturated || costs.some(({ mean }) => mean >= CPU_PERCENT_MAX)) process.exitCode = 1;
}
await cluster.stop();
