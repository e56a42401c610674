// Changing data with the console's buttons, its questions before a loss, and the page of a node. The scenarios work in
// the database "shop", and the last one that needs it drops it. `browser.test.js` includes this file; it also runs alone.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { cluster, HEALTHY, HOSTILE, openStage } from "./fixture.js";
import { button, panel, query, sees, signIn, visit, write } from "./harness.js";

const ITEMS = "data?db=shop&collection=items";

const { page, dialog, scenario, checkAccessibility, confirm } = await openStage();
const [result, losses] = [panel(page, "Result"), page.getByRole("list", { name: "What will be lost" })];
await signIn(page, cluster);
await sees(page, HEALTHY);
await cluster.shell("shop", 'insert items [{_id: 1, country: "IS"}, {_id: 2, country: "NO"}, {_id: 3, country: "NO"}]');

const choose = (name, content) =>
  dialog.getByLabel("File").setInputFiles({ name, mimeType: "text/plain", buffer: Buffer.from(content) });

/** Exports the open collection, and returns the name and the text of the file. */
async function exported(format) {
  await button(page, "Export").click();
  await button(dialog, format).click();
  const [download] = await Promise.all([page.waitForEvent("download"), confirm("Export")]);
  return [download.suggestedFilename(), readFileSync(await download.path(), "utf8")];
}

scenario("a filter alone is a find, and a statement that fails leaves no result", async () => {
  await visit(page, ITEMS);
  await query(page, '{country: "NO"}');
  await sees(result, /^2 documents/);
  assert.deepEqual(await exported("CSV"), ["items.csv", "_id,country\n2,NO\n3,NO\n"]);
  await query(page, "{country: NO}");
  await sees(page.getByRole("alert"), "NO is not a value");
  assert.equal(await result.count(), 0);
});

scenario("typing over several lines violates no policy", async () => {
  await visit(page, ITEMS);
  const box = page.getByRole("textbox", { name: "Statement" });
  const session = await page.context().newCDPSession(page);
  const compose = async () => {
    await session.send("Input.imeSetComposition", { text: "k", selectionStart: 1, selectionEnd: 1 });
    await page.keyboard.insertText("か");
  };
  for (const [type, expected] of [
    [() => page.keyboard.type("a"), "a"],
    [() => page.keyboard.type("["), '[{n: 1,\nb: "x"}]'],
    [compose, "か"],
  ]) {
    await write(page, "Statement", '{n: 1,\nb: "x"}');
    await box.press("ControlOrMeta+a");
    await type();
    assert.equal((await box.locator(".cm-line").allInnerTexts()).join("\n"), expected);
  }
});

scenario("buttons insert and delete a document, and create and drop an index", async () => {
  await visit(page, ITEMS);
  await query(page, "{_id: {$gt: 2}}");
  await button(page, "Insert").click();
  await write(page, "Document", "{_id: 1}");
  await page.keyboard.press("Control+Enter");
  await sees(dialog.getByRole("alert"), "duplicate key");
  await write(page, "Document", "{_id: 4, price: 5.0}");
  await sees(dialog, 'db.getSiblingDB("shop").items.insertOne({_id: 4, price: 5.0})');
  await confirm("Insert");
  await sees(result, "5.0");
  await button(result, "Delete").first().click();
  await sees(dialog, 'db.getSiblingDB("shop").items.deleteOne({_id: 3})');
  await confirm("Delete");
  await sees(result, /^1 document/);

  await button(page, "Indexes").click();
  await button(page, "New index").click();
  await dialog.getByLabel("Keys", { exact: true }).fill("{country: 1}");
  await dialog.getByLabel("Unique").check();
  await sees(dialog, "items.createIndex({country: 1}, {unique: true})");
  await confirm("Create");
  const index = page.getByRole("row", { name: /country_1.*unique: true/ });
  await button(index, "Drop").click();
  await sees(losses, "The index country_1 of shop.items");
  await confirm("Drop index");
  await index.waitFor({ state: "detached" });
  await button(page, "Query").click();
});

scenario("a search index is created, tried and dropped, and highlights stay text", async () => {
  const title = `${HOSTILE} on Treasure Island`;
  await cluster.shell(
    "library",
    `insert books [{_id: 1, title: "${title}", v: [1, 0]}, {_id: 2, title: "Emma", v: [0, 1]}]`,
  );
  await visit(page, "data?db=library&collection=books");
  const search = panel(page, "Search");
  await button(page, "Search").click();
  await button(search, "New search index").click();
  await confirm("Create");
  await sees(search, "ready");
  await search.getByLabel("Words").fill("islnd onerror");
  await page.keyboard.press("Enter");
  await sees(search, /^1 hit/);
  assert.deepEqual((await search.locator("mark").allInnerTexts()).sort(), ["Island", "onerror"]);
  await sees(search.locator("li p"), "<img src=x onerror=alert(1)>");
  assert.equal(await search.locator("img").count(), 0);
  await checkAccessibility();

  await button(page, "Query").click();
  const words = 'text: {path: "title", query: "emma"}';
  await query(page, `[{$search: {${words}}}, {$count: "n"}]`, "Explain");
  await sees(page, "Searches the search index default of library.books");
  assert.deepEqual(await page.locator('td[data-title="Returns"]').allInnerTexts(), ["1", "1"]);
  await query(page, `[{$searchMeta: {index: "<b>wrong</b>", ${words}}}]`, "Explain");
  await sees(page, "has no search index '<b>wrong</b>'");

  await button(page, "Indexes").click();
  await button(page, "New search index").click();
  await dialog.getByLabel("Name").fill("near");
  await write(page, "Definition", '{fields: [{type: "vector", path: "v", numDimensions: 2, similarity: "cosine"}]}');
  await confirm("Create");
  await page.getByRole("row", { name: /near.*vectors, exact.*ready/ }).waitFor();
  const index = page.getByRole("row", { name: /default.*text/ });
  await button(index, "Drop").click();
  await confirm("Drop index");
  await index.waitFor({ state: "detached" });
  await button(page, "Search").click();
  await search.getByLabel("Vector", { exact: true }).fill("[0.1, 0.9]");
  await page.keyboard.press("Enter");
  await sees(search.getByRole("listitem").first(), "Emma");
});

scenario("the overview and the status recommend approximation for a large exact index", async () => {
  const definition = '{fields: [{type: "vector", path: "w", numDimensions: 8192, similarity: "cosine"}]}';
  await cluster.shell(
    "library",
    `insert books [${Array(2500).fill("{}")}]`,
    `db.books.createSearchIndexes([{name: "wide", type: "vectorSearch", definition: ${definition}}])`,
  );
  await visit(page, "overview");
  const recommendations = panel(page, "Recommendations");
  await sees(recommendations, "The vector index 'wide' of library.books is exact");
  const status = await cluster.psdb("status");
  assert.deepEqual(status.match(/(?<=^Recommendation: The vector index )\S+/gm), ["'wide'"]);
  await cluster.shell("admin", status.match(/psdb shell --eval '(.*)'/)[1]);
  await recommendations.waitFor({ state: "detached" });
  await cluster.shell("library", "db.dropDatabase()");
});

scenario("an export has none of the writes meanwhile, and saves nothing if its snapshot ends", async () => {
  await cluster.shell("bank", `insert accounts ${JSON.stringify(Array.from({ length: 150 }, (_, _id) => ({ _id })))}`);
  await visit(page, "data?db=bank&collection=accounts");
  const beforeNextBatch = (action) =>
    page.route("**/api/command", (route) =>
      route.request().postData().includes("getMore") ? action(route) : route.continue(),
    );
  let find = "";
  page.on("request", (request) => (find = request.postData()?.includes('"find"') ? request.postData() : find));
  await beforeNextBatch(async (route) => {
    assert.match(find, /snapshot/);
    await cluster.shell("bank", "db.accounts.deleteMany({_id: {$gte: 140}})");
    await route.continue();
  });
  assert.equal((await exported("JSON lines"))[1].trim().split("\n").length, 150);
  const lost = { ok: 0, code: 246, codeName: "SnapshotUnavailable", errmsg: "The snapshot has ended." };
  await beforeNextBatch((route) => route.fulfill({ json: lost }));
  await button(page, "Export").click();
  await button(dialog, "Export").last().click();
  await sees(dialog, "Nothing was saved");
  await page.unrouteAll();
  await page.keyboard.press("Escape");
  await cluster.shell("bank", "db.dropDatabase()");
});

scenario("an export and an import keep every type, and other files get the command", async () => {
  await visit(page, "data?db=geo&collection=types");
  await sees(result, /^1 document/);
  const [name, content] = await exported("JSON lines");
  await visit(page, ITEMS);
  await button(page, "Import").click();
  await choose("my items.csv", "name;count\nAda;1\n");
  await sees(dialog.getByRole("alert"), "neither JSON nor JSON lines");
  await sees(dialog, "psdb import shop.items --file './my items.csv'");
  assert.ok(await button(dialog, "Import").isDisabled());
  const more = Array.from({ length: 1000 }, (_, index) => `{"_id": ${index + 1}}\n`);
  await choose(name, content + more.join(""));
  await sees(dialog, "1,001 documents");
  await dialog.getByLabel("Collection").fill("copy");
  await button(dialog, "Import").click();
  await sees(dialog, "Imported 1,000 of 1,001 documents; 1 refused.");
  await dialog.getByRole("row", { name: /^2 .*duplicate key/ }).waitFor();
  await checkAccessibility();
  await confirm("Close");
  await sees(page, "shop.copy");
  assert.equal(await cluster.shell("shop", "find copy {_id: 1}"), await cluster.shell("geo", "find types"));
});

scenario("a time series has a chart of all its measurements, and no Edit", async () => {
  const source = `[${JSON.stringify(HOSTILE)}, "b", "c", "d", "e", "f", "g"][n % 7]`;
  await cluster.shell(
    "sensors",
    'db.createCollection("air", {timeseries: {timeField: "at", metaField: "site"}})',
    `db.air.insertMany(Array.from({length: 700}, (_, n) => ({at: new Date(n * 60000), site: ${source}, now: {heat: -n}})))`,
  );
  await visit(page, "data?db=sensors&collection=air");
  await sees(result, "A point stands for 5 minutes of 7 sources.");
  await sees(panel(page, "now.heat"), "-699");
  await query(page, '{site: {$lt: "c"}}');
  await sees(result, "A point is the mean of 5 minutes.");
  await sees(panel(page, "now.heat"), "<img src=x");
  assert.equal(await page.locator("main img").count(), 0);
  await checkAccessibility();
  await button(result, "1 hour").click();
  await sees(result, "A point is the mean of 30 seconds.");
  await cluster.shell("sensors", 'db.air.insertOne({at: new Date(699 * 60000), site: "b", now: {heat: "n/a"}})');
  await query(page, "db.air.find({}, {now: 1, twice: {$multiply: [2, 2]}, list: [{n: {$literal: 1}}]})");
  await sees(result, "A point stands for 5 minutes of 7 sources.");
  assert.deepEqual(await result.getByLabel("Field").locator("option").allInnerTexts(), ["now.heat"]);
  assert.match(await panel(page, "now.heat").innerText(), /-695\s+highest/);
  await query(page, '{site: {$lt: "c"}}');
  await button(result, "Tree").click();
  await button(result, "Delete").first().click();
  assert.equal(await button(result, "Edit").count(), 0);
  await confirm("Delete");
  assert.match(await cluster.shell("sensors", "count air", "db.dropDatabase()"), /700/);
});

scenario("the operations show how far an index build is", async () => {
  // A real build of this little data ends between two requests of the page.
  const indexBuilds = [{ ns: "shop.items", index: HOSTILE, done: 250, total: 900 }];
  await page.route("**/api/command", async (route) => {
    if (!route.request().postDataJSON().command.psdbHealth) return route.continue();
    const response = await route.fetch();
    return route.fulfill({ response, json: { ...(await response.json()), indexBuilds } });
  });
  await visit(page, "operations");
  const builds = panel(page, "Index builds");
  await sees(builds, "250 of 900 documents");
  await sees(builds, HOSTILE);
  await checkAccessibility();
  await page.unrouteAll({ behavior: "wait" });
  await builds.waitFor({ state: "detached" });
});

scenario("five collections are told apart, and a node has a page whose charts outlive a restart", async () => {
  await visit(page, ITEMS);
  await button(page, "New collection").click();
  await dialog.getByLabel("Collection").fill(HOSTILE);
  await confirm("Create");
  await sees(page, `shop.${HOSTILE}`);
  await visit(page, "cluster");
  const card = page.getByRole("article", { name: "Node n3" });
  await sees(card, `shop.${HOSTILE}`);
  const colours = await panel(page, "Collections")
    .locator(".swatch")
    .evaluateAll((swatches) => swatches.map((swatch) => getComputedStyle(swatch).backgroundColor));
  assert.deepEqual([colours.length, new Set(colours).size], [5, 5]);

  await card.getByRole("link", { name: "n3" }).click();
  await sees(panel(page, "Addresses"), new URL(cluster.urls[2]).host);
  await sees(panel(page, "Process"), (await cluster.psdb("--version")).match(/\d+\.\d+\.\d+/)[0]);
  await sees(panel(page, "Data"), /^[\d.]+ KiB$/);
  await sees(panel(page, "Data on disk"), /\d [KM]iB/);
  await checkAccessibility();
  const stopped = Date.now();
  await cluster.call("stop", 3);
  await sees(panel(page, "Process"), "No answer since");
  await button(page, "1 week").click();
  await button(page, "10 min").click();
  await sees(page, "n3 does not answer. Its figures");
  // If the node is too slow for the first request, the page asks for the whole period again when it answers.
  const answer = page.waitForResponse(async (response) => {
    const request = response.request().postData() ?? "";
    if (!request.includes("psdbMetrics") || request.includes("$date")) return false;
    return (await response.json()).silent?.length === 0;
  });
  await cluster.call("start", 3);
  const { time, memoryBytes } = await (await answer).json();
  const first = time[memoryBytes.findIndex(Boolean)];
  assert.ok(Number(first.$date.$numberLong) < stopped);
});

scenario("a loss is named first, and happens only after consent", async () => {
  await visit(page, ITEMS);
  for (const [statement, loss] of [
    ["db.items.deleteMany({})", /Every document of shop.items\s*All 3 documents/],
    ['db.runCommand({drop: "copy"})', /The collection shop.copy\s*1,000 documents/],
    ["db.dropDatabase()", /The database shop\s*3 collections with 1,003 documents.*copy, items/],
  ]) {
    await query(page, statement);
    await losses.filter({ hasText: loss }).waitFor();
    await page.keyboard.press("Enter");
    await dialog.waitFor({ state: "detached" });
  }
  await query(page, 'db.items.deleteMany({country: "IS"})');
  await sees(losses, "1 of 3 documents");
  await confirm("Yes, run it");
  await sees(page, /^2 documents · .* index/);

  await button(page, "Drop collection").click();
  await sees(dialog, 'db.getSiblingDB("shop").items.drop()');
  await confirm("Drop collection");
  await sees(page, "Dropped the collection shop.items.");
  await button(page, "Drop database").click();
  await sees(losses, "2 collections with 1,000 documents");
  await confirm("Drop database");
  await sees(page, "geo.cities");
  assert.doesNotMatch(await cluster.shell("admin", "show dbs"), /shop/);
});

scenario("a drain that lowers a quorum must be accepted", async () => {
  await cluster.psdb("node", "replication", "2");
  await visit(page, "cluster");
  await button(page.getByRole("article", { name: "Node n3" }), "Drain").click();
  await sees(dialog, "psdb node drain n3 --yes");
  await button(dialog, "Drain").click();
  await checkAccessibility();
  assert.doesNotMatch(await cluster.psdb("node", "list"), /is being drained/);
  await dialog.getByLabel("shards lose their witness").check();
  await confirm("Drain");
  assert.match(await cluster.psdb("node", "list"), /n3 is being drained/);
  await cluster.psdb("node", "drain", "n3", "--cancel");
  await cluster.psdb("node", "replication", "3");
  await page.context().close();
});
