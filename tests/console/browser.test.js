// The console in Chromium, against three nodes with TLS and users. The tests share the cluster and one page, and run in
// order. They wait for what the page shows, never for a time. After each one, no page may have had an uncaught error,
// violated its Content-Security-Policy, or asked another host for anything. Those of `changes.test.js` come first.

import { CspEvaluator } from "csp_evaluator/dist/evaluator.js";
import { CspParser } from "csp_evaluator/dist/parser.js";
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { get } from "node:https";
import { text } from "node:stream/consumers";
import "./changes.test.js";
import { browser, cities, cluster, complaints, HEALTHY, HOSTILE, stage } from "./fixture.js";
import {
  button,
  ENDLESS,
  openPage,
  panel,
  pathOf,
  query,
  sees,
  signIn,
  startCluster,
  visit,
  write,
} from "./harness.js";
import "./history.test.js";
import { LARGE_CLUSTER } from "./large-cluster.js";

const CITIES = "data?db=geo&collection=cities";

const { page, dialog, scenario, checkAccessibility, confirm } = stage;
const [result, verdict] = [panel(page, "Result"), panel(page, "Is my data safe?")];

scenario("the program serves the current files, with a valid certificate and security headers", async () => {
  for (const file of ["", "app.js", "app.css", "icon.svg"]) {
    const [response] = await once(get(cluster.urls[0] + file, { ca: readFileSync(cluster.authorities) }), "response");
    const policy = response.headers["content-security-policy"];
    for (const directive of ["default-src", "base-uri", "frame-ancestors"])
      assert.ok(policy.includes(`${directive} 'none'`));
    assert.doesNotMatch(policy, /unsafe|\*/);
    // The one remark of the evaluator is for servers that also have scripts of users, or JSONP.
    const findings = new CspEvaluator(new CspParser(policy).csp).evaluate();
    assert.equal(findings.map(({ directive, value }) => `${directive} ${value}`).join(), "script-src 'self'");
    assert.equal(response.headers["x-content-type-options"], "nosniff");
    const current = readFileSync(pathOf(`console/dist/${file || "index.html"}`), "utf8");
    assert.ok((await text(response)) === current, `the program has an old /${file}; build it again`);
  }
});

scenario("signing in over TLS shows the copies, and what production lacks", async () => {
  await signIn(page, { ...cluster, password: "wrong" });
  await page.getByRole("alert").waitFor();
  await checkAccessibility();
  await signIn(page, cluster);
  await sees(verdict, HEALTHY);
  await sees(verdict, "Not ready for production");
  await sees(page.getByRole("banner"), /Running, \d+ findings/);
  await sees(panel(page, "Ready for production?").locator("code"), "psdb backup create");
  const [{ httpOnly, secure, sameSite }] = await page.context().cookies();
  assert.deepEqual([httpOnly, secure, sameSite], [true, true, "Strict"]);
  await page.reload();
  await sees(panel(page, "Memory"), /\d [MG]iB/);
  await sees(panel(page, "CPU"), /^[\d.]+$/);
  await sees(panel(page, "Capacity"), /Busy: \d+% of the CPU time/);
  await sees(panel(page, "Capacity"), /Full: \d+% of the usable disk space/);
  await checkAccessibility();
});

scenario("a fast but frequent scan is the first row, and its advice removes it", async () => {
  const rows = panel(page, "Queries by total time").locator("tbody tr");
  const search = rows.filter({ hasText: `lines.${HOSTILE}: ?` });
  async function browseUntil(row) {
    let isShown = false;
    const shown = row.waitFor().finally(() => (isShown = true));
    shown.catch(() => {});
    while (!isShown) await cluster.call("browse", 2);
    await shown;
  }
  await cluster.call("open_store", HOSTILE);
  await visit(page, "queries");
  await browseUntil(
    rows
      .first()
      .and(search)
      .filter({ hasText: /would help.*collection scan.*3,000/ }),
  );
  assert.match(await cluster.psdb("top", `store.${HOSTILE}`), /3,000 +1 .*COLLSCAN\n.*\n +advice: .*createIndex/);
  await checkAccessibility();
  await search.getByRole("button").click();
  await confirm("Create index");
  await browseUntil(search.filter({ has: page.locator('[data-title="Examined"]:text-is("1")') }));
  assert.match(await search.innerText(), /IXSCAN/);
  assert.equal(await search.locator("button, img").count(), 0);
});

scenario("errors, a transaction that blocks, and an unused index are named, as text", async () => {
  const name = JSON.stringify(HOSTILE);
  await cluster.shell("store", `db.getCollection(${name}).createIndex({${name}: 1})`);
  await assert.rejects(cluster.psdb("insert", `store.${HOSTILE}`, "{_id: 1}"));
  await cluster.call("block");
  await page.reload();
  await sees(panel(page, "Errors").getByRole("row", { name: "DuplicateKey" }), HOSTILE);
  await sees(panel(page, "Unused indexes"), `${HOSTILE}_1`);
  await sees(panel(page, "Open transactions"), /has waited <img .* at n3: 1 time/);
  assert.equal(await page.locator("main img").count(), 0);
  assert.match(await cluster.psdb("top"), /DuplicateKey[^]*at n2 has written[^]*at n3 has waited[^]*not read since/);
  await checkAccessibility();
  await button(page, "Abort").click();
  await confirm("Abort transaction");
  await sees(page, "No transaction is open");
  await cluster.shell("store", "db.dropDatabase()");
});

scenario("a find is completed and run with the keyboard", async () => {
  await visit(page, CITIES);
  await sees(page, /1,200 documents.*1 shard/);
  await button(result, "Load more").click();
  await sees(result, "First 1,100 documents");
  await button(page, "Shape").click();
  await sees(page.getByRole("row", { name: "location.coordinates" }), "array 100%");
  await checkAccessibility();
  await button(page, "Query").click();
  await write(page, "Statement", "db.cities.find(");
  await page.keyboard.type("{popul");
  await page.getByRole("option", { name: "population" }).waitFor();
  await page.keyboard.type("ation: {$e");
  await page.getByRole("option", { name: "$elemMatch" }).waitFor();
  await page.keyboard.type("q: 29774}})");
  await page.keyboard.press("Control+Enter");
  await sees(result, /^1 document/);
  await page.keyboard.press("Tab");
  await button(page, "Run").and(page.locator(":focus")).waitFor();
  await checkAccessibility();
});

scenario("results are a table, JSON, a map and a chart", async () => {
  await query(page, "find cities {_id: 362} table");
  await result.getByRole("cell", { name: "29774" }).waitFor();
  await button(result, "JSON").click();
  assert.deepEqual(JSON.parse(await result.locator("code").innerText()), [JSON.parse(cities[0])]);
  await button(result, "Map").click();
  await result.getByRole("img", { name: "Map of 1 geometry" }).click();
  await sees(result, '"Asia/Tehran"');
  await checkAccessibility();
  await query(page, 'db.cities.aggregate([{$group: {_id: "$location.type", n: {$sum: 1}}}])');
  await sees(result.getByRole("group", { name: "Chart" }), "1,200");
});

scenario("explain suggests an index, which the query then uses", async () => {
  const statement = "db.cities.find({population: 29774})";
  await query(page, statement, "Explain");
  await sees(page, "It reads 1,200 documents");
  await checkAccessibility();
  await button(page, "Create index").click();
  await sees(page, "was created");
  await query(page, statement, "Explain");
  await sees(page, "Searches the index population_1");
  const stages = `{$set: {note: ${JSON.stringify(HOSTILE)}}}, {$group: {_id: "$_id"}}, {$limit: 12}`;
  await query(page, `db.cities.aggregate([${stages}])`, "Explain");
  await sees(page, "to return 12 documents");
  const returns = await page.locator('td[data-title="Returns"]').allInnerTexts();
  assert.deepEqual([returns[0], returns[1], returns[3]], ["1,200", "1,200", "12"]);
  await sees(page.getByRole("group", { name: "Stages" }), "<img src=x");
  assert.equal(await page.locator("main img").count(), 0);
  await checkAccessibility();
  await query(page, "db.cities.deleteMany({})", "Explain");
  await query(page, 'db.cities.aggregate([{$limit: 1}, {$out: "cities"}])', "Explain");
  assert.match(await cluster.shell("geo", "count cities"), /1,?200/);
  await button(page, "Indexes").click();
  await sees(panel(page, "Indexes"), "population_1");
});

scenario("derived columns are listed and explained, as text", async () => {
  const name = JSON.stringify(HOSTILE);
  const report = `db.sales.aggregate([{$group: {_id: ${JSON.stringify(`$${HOSTILE}`)}}}])`;
  const sales = Array.from({ length: 200 }, (_, at) => `{${name}: ${at % 3}, note: "${"x".repeat(200)}"}`);
  const setLeast = (documents) => `db.adminCommand({setParameter: 1, columnsMinDocuments: ${documents}})`;
  await cluster.shell("reports", setLeast(1), `insert sales [${sales}]`, ...Array(6).fill(report));
  await visit(page, "data?db=reports&collection=sales");
  await button(page, "Indexes").click();
  await sees(panel(page, "Derived columns"), /^ready$/);
  await sees(panel(page, "Derived columns"), HOSTILE);
  await button(page, "Query").click();
  await query(page, report, "Explain");
  await sees(page, `Scans the derived columns ${HOSTILE}`);
  await cluster.shell("reports", setLeast(10_000), "db.dropDatabase()");
});

/** Opens the first document of the result, and changes its note up to the diff. */
async function editNote(note) {
  await button(result, "Edit").click();
  await dialog.locator(".cm-line", { hasText: "note:" }).click();
  await page.keyboard.press("Shift+Home");
  await page.keyboard.insertText(`note: "${note}",`);
  await button(dialog, "Review changes").click();
  await sees(dialog.locator("ins"), note);
}

scenario("an edit keeps types, order, and the fields that a projection hides", async () => {
  const before = await cluster.shell("geo", "find types");
  await visit(page, "data?db=geo&collection=types");
  await query(page, "db.types.find({}, {note: 1})");
  await editNote("edited");
  assert.deepEqual(await dialog.locator("del, ins").allInnerTexts(), ['-  note: "before",', '+  note: "edited",']);
  await checkAccessibility();
  await confirm("Save");
  await sees(result, '"edited"');
  assert.equal(await cluster.shell("geo", "find types"), before.replace("before", "edited"));
});

scenario("an edit does not overwrite a change that is made at the last moment", async () => {
  await editNote("mine");
  await page.route("**/api/command", async (route) => {
    if (route.request().postDataJSON().command.update)
      await cluster.shell("geo", "update types {} {$set: {theirs: 1}}");
    await route.continue();
  });
  await button(dialog, "Save").click();
  await sees(dialog, "Somebody else has changed this document");
  await page.unrouteAll({ behavior: "wait" });
  await page.keyboard.press("Escape");
  await button(result, "Edit").and(page.locator(":focus")).waitFor();
  assert.match(await cluster.shell("geo", "find types"), /edited[^]*theirs/);
});

scenario("a running query is ended, and a slow one gets advice", async () => {
  await cluster.shell(
    "geo",
    "db.runCommand({profile: 0, slowms: 0})",
    'find cities {timezone: "none"}',
    "db.runCommand({profile: 0, slowms: 100})",
  );
  const outcome = cluster.shell("geo", ENDLESS).catch((error) => error.stderr);
  await visit(page, "operations");
  await button(
    panel(page, "Running now").getByRole("row", { name: /Alvand.*collection scan.*127\.0\.0\.1/ }),
    "End",
  ).click();
  await confirm("End operation");
  assert.match(await outcome, /interrupted/i);
  await sees(panel(page, "Slow queries"), "Index {timezone: 1} would help");
  await checkAccessibility();
});

scenario("a collection is resharded, and a shard is split and moved", async () => {
  const shards = panel(page, "Shards").getByRole("row", { name: "geo.cities" });
  await visit(page, "cluster");
  await button(panel(page, "Collections").getByRole("row", { name: "geo.cities" }), "Reshard").click();
  await dialog.getByLabel("Shard key").fill("{name: 1}");
  await dialog.getByLabel("Shards").fill("2");
  await sees(dialog, "psdb reshard geo.cities --key '{name: 1}' --shards 2");
  await confirm("Reshard");
  await button(shards.nth(1), "Move or split").click();
  await button(dialog, "Split").click();
  await confirm("Split");
  await shards.nth(2).waitFor();
  await button(shards.first(), "Move or split").click();
  await sees(dialog, /psdb shard move geo.cities s\d+ --to n\d/);
  await confirm("Move");
  await button(panel(page, "Zone c"), "Drain").click();
  await button(dialog, "Drain").click();
  await sees(dialog.getByRole("alert"), /replica/);
  await button(dialog, "Close").click();
  await checkAccessibility();
});

scenario("hostile names, documents and log entries stay text", async () => {
  const name = JSON.stringify(HOSTILE);
  await cluster.shell(
    "geo",
    `db.getCollection(${name}).insertOne({${name}: ${name}, __proto__: {type: "Polygon", coordinates: [${name}]}})`,
    "db.runCommand({profile: 0, slowms: 0})",
    `db.getCollection(${name}).find({${name}: 1}).comment(${name})`,
    "db.runCommand({profile: 0, slowms: 100})",
  );
  async function isText(scope) {
    await sees(scope, "<img src=x");
    assert.equal(await page.locator("main img").count(), 0);
  }
  await visit(page, CITIES);
  await page.getByRole("link", { name: HOSTILE }).click();
  await isText(result);
  for (const format of ["Table", "JSON", "Shape"]) {
    await button(page, format).click();
    await isText(page.getByRole("region"));
  }
  for (const view of ["cluster", "operations", "log"]) {
    await visit(page, view);
    if (view === "log") await page.getByLabel("Search").fill("onerror");
    await isText(page.getByRole("table"));
  }
  await checkAccessibility();
  await page.getByLabel("Search").fill("listening");
  await page.getByLabel("Node").selectOption("n2");
  await page.getByRole("cell", { name: "n1", exact: true }).first().waitFor({ state: "detached" });
  await page.getByRole("cell", { name: "n2", exact: true }).first().waitFor();
  await button(page, "Errors").click();
  await sees(page, "No recent entry matches");
});

scenario("a shard key with markup in its name is suggested and taken", async () => {
  const name = JSON.stringify(HOSTILE);
  const documents = Array.from({ length: 100 }, (_, at) => `{${name}: ${at}}`);
  const deletes = Array(100).fill(`{q: {${name}: -1}, limit: 0}`);
  await cluster.shell("keys", `insert posts [${documents}]`, `db.runCommand({delete: "posts", deletes: [${deletes}]})`);
  await visit(page, "cluster");
  const row = panel(page, "Collections").getByRole("row", { name: "keys.posts" });
  await button(row, "Suggest key").click();
  await sees(dialog, `Reshard by {${name}: 1}`);
  await sees(dialog, /psdb reshard keys.posts --key .* --unique-ids/);
  assert.equal(await dialog.locator("img").count(), 0);
  await checkAccessibility();
  await confirm("Reshard");
  await sees(row, "unique _id");
  await cluster.shell("keys", "db.dropDatabase()");
});

scenario("a collection is followed live, also over a pause and a lost request", async () => {
  const changes = panel(page, "Changes");
  const column = (title) => changes.locator(`td[data-title="${title}"]`).allInnerTexts();
  await cluster.shell("live", "insert orders {_id: 0}");
  await visit(page, "data?db=live&collection=orders");
  await button(page, "Live").click();
  await sees(changes, "following");
  await cluster.shell("live", `insert orders {_id: 1, note: ${JSON.stringify(HOSTILE)}}`);
  await sees(changes, "<img src=x");
  assert.equal(await page.locator("main img").count(), 0);
  const widths = await changes.locator("th").evaluateAll((cells) => cells.map((cell) => cell.offsetWidth));
  assert.ok(widths[3] > widths[0] + widths[1] + widths[2], `${widths}`);
  await checkAccessibility();

  const other = await openPage(browser, cluster.urls[1], complaints);
  await signIn(other, cluster);
  await visit(other, "operations");
  await panel(other, "Change streams")
    .getByRole("row", { name: /live\.orders n1 \d/ })
    .waitFor();
  await other.context().close();

  await button(changes, "Pause").click();
  await cluster.shell("live", "update orders {_id: 1} {$set: {paid: true}}");
  await button(changes, "Resume").click();
  await sees(changes, "{updatedFields: {paid: true}}");
  await page.route("**/api/command", (route) =>
    route.request().postDataJSON().command.getMore ? route.abort() : route.continue(),
  );
  await sees(changes, "resuming");
  await cluster.shell("live", "db.orders.deleteOne({_id: 1})", "db.orders.drop()");
  await page.unrouteAll({ behavior: "wait" });
  await button(changes, "Follow from now").waitFor();
  assert.deepEqual(await column("Operation"), ["invalidate", "drop", "delete", "update", "insert"]);
});

scenario("users get only what their roles allow, on any node", async () => {
  const other = await openPage(browser, cluster.urls[1], complaints);
  await signIn(other, { user: "reader", password: "secret" });
  await visit(other, CITIES);
  await sees(other, "First 100 documents");
  assert.deepEqual(await other.getByLabel("Views").getByRole("link").allInnerTexts(), ["Data"]);
  assert.equal(await other.getByRole("button", { name: /^(Edit|Delete|Insert|Import|Drop|New)/ }).count(), 0);
  await button(other, "Export").waitFor();
  await query(other, "db.cities.drop()");
  await button(other, "Yes, run it").click();
  await sees(other.getByRole("alert"), /not authorized/i);
  await button(other, "Sign out").click();
  await signIn(other, { user: "monitor", password: "secret" });
  await visit(other, "cluster");
  await button(panel(other, "Zone a"), "Drain").click();
  await sees(other, "Your roles do not allow this.");
  assert.equal(await button(other.getByRole("dialog"), "Drain").count(), 0);
  await other.context().clearCookies();
  await button(other, "Sign in").waitFor();
  await other.context().close();
});

/** Runs in a stranger's page, and tries to insert a document with a simple request, a request with headers, and a form. */
async function forge(action) {
  const body = '{"db": "test", "command": {"insert": "notes", "documents": [{"forged": "="}]}}';
  for (const options of [
    { mode: "no-cors" },
    { headers: { "X-PSDB-Console": "1", "Content-Type": "application/json" } },
  ]) {
    await fetch(action, { method: "POST", credentials: "include", body, ...options }).catch(() => {});
  }
  const [name, value] = body.split("=");
  Object.assign(document.querySelector("input"), { name, value });
  Object.assign(document.forms[0], { action, method: "POST", enctype: "text/plain" });
}

for (const security of ["allow", "open"]) {
  scenario(
    `another page cannot forge a request, without TLS and ${security === "open" ? "without users" : "signed in"}`,
    async (context) => {
      const stranger = createServer((_, response) => response.end("<!doctype html><form><input><button>Win</button>"))
        .listen(0, "127.0.0.1")
        .unref();
      const single = await startCluster(1, security);
      context.after(single.stop);
      const victim = await openPage(browser, single.urls[0], complaints);
      if (single.password) await signIn(victim, single);
      await visit(victim, "data");
      await query(victim, "insert notes {genuine: true}");
      const trap = await victim.context().newPage();
      await trap.goto(`http://127.0.0.1:${stranger.address().port}/`);
      await trap.evaluate(forge, `${single.urls[0]}api/command`);
      const [response] = await Promise.all([
        trap.waitForResponse((each) => each.request().isNavigationRequest()),
        button(trap, "Win").click(),
      ]);
      assert.equal(response.status(), 403);
      assert.deepEqual((await single.shell("test", "find notes")).match(/genuine|forged/g), ["genuine"]);
      await victim.context().close();
    },
  );
}

scenario("a hidden tab does not poll", async () => {
  const tab = await openPage(browser, cluster.urls[0], complaints, {
    storageState: await page.context().storageState(),
  });
  await tab.clock.install();
  await tab.addInitScript(() => {
    Object.defineProperty(document, "hidden", { value: true, writable: true });
    const { fetch } = window;
    window.requests = 0;
    window.fetch = (...values) => ++window.requests && fetch(...values);
  });
  await tab.reload();
  await panel(tab, "Latency").waitFor();
  await sees(tab, "Not ready for production");
  const requests = await tab.evaluate(() => window.requests);
  await tab.clock.fastForward("10:00");
  assert.equal(await tab.evaluate(() => window.requests), requests);
  await tab.evaluate(() => Object.assign(document, { hidden: false }).dispatchEvent(new Event("visibilitychange")));
  assert.ok((await tab.evaluate(() => window.requests)) > requests);
  await tab.context().close();
});

scenario("100 nodes and 10,000 shards make a page of limited size", async () => {
  await page.route("**/api/command", (route) =>
    route.request().postDataJSON().command.psdbHealth ? route.fulfill({ body: LARGE_CLUSTER }) : route.continue(),
  );
  await visit(page, "cluster");
  await sees(page, "1–25 of 10,000");
  assert.equal(await page.locator("article").count(), 100);
  assert.ok((await page.locator("*").count()) < 3000);
  assert.match(await panel(page, "Under way").innerText(), /128 MiB of 512 MiB\s+8 MiB\/s\s+48 s/);
  await page.locator("article a").first().click();
  await sees(page, "1–25 of 300");
  assert.equal(await page.locator("article .tile").count(), 300);
  assert.equal(await page.locator("article .moving").count(), 1);
  await page.unrouteAll({ behavior: "wait" });
});

scenario("witnesses are shown beside their copies", async () => {
  const health = JSON.parse(LARGE_CLUSTER);
  const [collection] = health.collections;
  health.nodes = health.nodes.filter(({ up }) => up).slice(0, 3);
  Object.assign(health.nodes[2], { storage: false, witness: true, replicas: 0, witnesses: 1 });
  const shard = { ...collection.shards[0], state: "ok", nodes: [0, 1], primary: 0, copies: 2, witness: 2 };
  const json = { ...health, refreshMs: 1000, tasks: [], collections: [{ ...collection, shards: [shard] }] };
  await page.route("**/api/command", (route) =>
    route.request().postDataJSON().command.psdbHealth ? route.fulfill({ json }) : route.continue(),
  );
  await visit(page, "cluster");
  await page.reload();
  await sees(page, "Witness only, 1 witness");
  await sees(panel(page, "Shards"), "Witness");
  assert.equal(await page.getByRole("button", { name: /, witness, ok$/ }).count(), 1);
  await checkAccessibility();
  await page.unrouteAll({ behavior: "wait" });
});

scenario("nodes die and come back", async () => {
  await visit(page, "overview");
  await sees(verdict, HEALTHY);
  await cluster.call("kill", 3);
  await sees(verdict, /n3.*Since \d/);
  await sees(page, /n3 does not answer. Its figures end at/);
  await cluster.call("kill", 2);
  await sees(page.getByRole("banner"), "Critical");
  await button(page, "Sign out").click();
  await signIn(page, cluster);
  await sees(verdict, /n2.*Since \d/);
  assert.equal(await verdict.locator(".problem:not(:has(strong))").count(), 0);
  await checkAccessibility();
  await visit(page, "cluster");
  await sees(panel(page, "Zone b"), "No answer since");
  await sees(panel(page, "Shards"), "unavailable");
  assert.match(await panel(page, "Zone a").innerText(), /, 0 primaries/);
  assert.equal(await page.getByRole("button", { name: /^(Drain|Reshard|Move or split|Start|Stop)$/ }).count(), 0);
  await visit(page, "log");
  await sees(page, "which did not answer");
  await visit(page, CITIES);
  await sees(page, "may lack the latest writes");
  await page.getByRole("link", { name: /^types/ }).waitFor();
  await sees(result, "First 100 documents");
  assert.equal(await page.getByRole("button", { name: /^(Edit|Delete|Insert|Import|Drop|New)/ }).count(), 0);
  await query(page, "db.version()");
  await sees(result, "Done");
  await visit(page, "overview");
  for (const node of [2, 3]) await cluster.call("start", node);
  await sees(verdict, HEALTHY);
});

scenario("the page says when its own node dies, and leads to the others", async () => {
  await cluster.call("kill", 1);
  await sees(verdict, "Last known");
  const address = await page
    .getByRole("alert")
    .getByRole("link")
    .first()
    .evaluate((link) => link.href);
  assert.ok(cluster.urls.slice(1).some((url) => address.startsWith(url)));
});
