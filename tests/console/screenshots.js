// Takes the pictures in `docs/operate/console`, of six real nodes under load. It takes two minutes, so that the charts have lines.

import { setTimeout as sleep } from "node:timers/promises";
import { button, ENDLESS, launch, openPage, panel, pathOf, query, sees, startCluster, visit } from "./harness.js";

const [cluster, browser] = await Promise.all([startCluster(6, "open"), launch()]);
const page = await openPage(browser, cluster.urls[0]);
const take = (name, fullPage = false) =>
  page.screenshot({ fullPage, path: pathOf(`docs/operate/console/${name}.png`) });

await cluster.shell(
  "mail",
  'db.templates.insertMany(["welcome", "invoice", "reminder"].map((_id) => ({_id, subject: `<b>Your ${_id}</b>`})))',
  'db.templates.updateMany({}, {$set: {subject: "test"}})',
  'db.templates.updateOne({_id: "invoice"}, {$set: {subject: "Your bill"}})',
);
await visit(page, "history");
await panel(page, "History").getByRole("button", { name: "Undo" }).first().click();
await sees(page, "Preview:");
await take("undo");
await page.keyboard.press("Escape");
await cluster.shell("mail", "db.dropDatabase()");

await cluster.shell(
  "weather",
  'db.createCollection("air", {timeseries: {timeField: "at", metaField: "station"}})',
  `["Oslo", "Lisbon", "Nairobi"].forEach((station, place) => db.air.insertMany(Array.from({length: 2016}, (_, n) => ({
    at: new Date(Date.now() - n * 300000), station,
    celsius: 11 * place - 3 + 4 * Math.sin(n / 45.8 + place) + 2 * Math.sin(n / 300 + 2 * place) + Math.random()}))))`,
);
await visit(page, "data?db=weather&collection=air");
await sees(page, "A point is the mean");
await take("series");
await cluster.shell("weather", "db.dropDatabase()");

await cluster.call("open_store", "items");
await visit(page, "queries");
await button(page, "10 s").click();
for (const until = Date.now() + 15_000; Date.now() < until;) await cluster.call("browse", 10);
await sees(page, "would help");
await take("queries");
await cluster.shell("store", "db.dropDatabase()");

await cluster.psdb("import", "geo.cities", "--file", pathOf("data/cities.jsonl"));
await cluster.psdb("reshard", "geo.cities", "--shards", "12");
await cluster.shell("shop", 'db.createCollection("orders")');
await cluster.psdb("reshard", "shop.orders", "--shards", "8");
await cluster.call("load", 20);

await page.emulateMedia({ colorScheme: "dark" });
await visit(page, "data?db=geo&collection=cities");
await query(page, "db.cities.find({population: {$gt: 300000}}).limit(2000)");
await button(page, "Map").click();
await take("data");

await page.emulateMedia({ colorScheme: "light" });
const report = [
  "{$match: {population: {$gt: 100000}}}",
  '{$group: {_id: "$country", cities: {$sum: 1}, people: {$sum: "$population"}}}',
  "{$sort: {people: -1}}",
  "{$limit: 12}",
];
await query(page, `db.cities.aggregate([\n  ${report.join(",\n  ")}\n])`, "Explain");
await take("explain");
await query(page, "db.dropDatabase()");
await sees(page, "1 collection with");
await take("question");
await page.keyboard.press("Escape");
await cluster.shell(
  "geo",
  "db.runCommand({profile: 0, slowms: 1})",
  'find cities {country: "IS"} sort {population: -1}',
);
await cluster.shell("geo", "db.runCommand({profile: 0, slowms: 100})");
const endless = cluster.shell("geo", ENDLESS).catch(() => {});
await visit(page, "operations");
const end = button(panel(page, "Running now").getByRole("row", { name: /Alvand.*scan/ }), "End");
await end.waitFor();
await sees(page, "would help");
await take("operations");
await end.click();
await button(page, "End operation").click();
await endless;

await visit(page, "overview");
await sleep(60_000);
await sees(page, "every shard has");
await take("overview", true);
await visit(page, "cluster?node=n2");
await sees(page, "Data on disk");
await take("node");
await visit(page, "overview");
await cluster.call("kill", 6);
await sleep(10_000);
await take("node-down");
await cluster.call("start", 6);
await sees(page, "every shard has");

await visit(page, "cluster");
await sees(page, "Zone a");
// A fast machine may finish before the page has a rate to show.
const reshard = cluster.psdb("reshard", "geo.cities", "--key", "{name: 1}", "--shards", "6");
await Promise.race([reshard, sees(panel(page, "Under way"), /\/s$/)]);
await take("cluster");
await reshard;

await Promise.all([browser.close(), cluster.stop()]);
