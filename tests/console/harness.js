// Nodes and a browser, for the tests, the screenshots and the measurements. The variable PSDB names the program.

import { execFile, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { chromium } from "playwright-core";

/** Only reached if something is wrong. */
const TIMEOUT_MS = 90_000;

/** The path of a file of the repository. */
export const pathOf = (file) => fileURLToPath(new URL(`../../${file}`, import.meta.url));

const output = (program, ...words) => execFileSync(program, words, { encoding: "utf8" }).trim();

/** Starts a cluster. `call` runs a method of `nodes.py`, `psdb` the command line, and `shell` statements. */
export async function startCluster(count, security) {
  const words = [pathOf("tests/console/nodes.py"), process.env.PSDB, count, security];
  const child = spawn(output(pathOf("tests/python")), words, { stdio: ["pipe", "pipe", "inherit"] });
  const ended = once(child, "exit");
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  async function call(...request) {
    child.stdin.write(`${JSON.stringify(request)}\n`);
    const { value, done } = await lines.next();
    if (done) throw new Error(`nodes.py has ended during ${request}`);
    return JSON.parse(value);
  }
  const description = await call("describe");
  const env = { ...process.env, PSDB_URI: description.uri };
  const psdb = async (...words) => (await promisify(execFile)(process.env.PSDB, words, { env })).stdout;
  const shell = (db, ...statements) =>
    psdb("shell", ...[`use ${db}`, ...statements].flatMap((text) => ["--eval", text]));
  return { ...description, call, psdb, shell, stop: () => child.stdin.end() && ended };
}

/** Starts Chromium. */
export const launch = () =>
  chromium.launch({
    executablePath: process.env.CHROMIUM ?? output("sh", "-c", "command -v chromium"),
    args: ["--disable-gpu", "--disable-quic"],
  });

/**
 * Opens a page with its own cookies and cache. Uncaught errors, violations of the Content-Security-Policy and requests
 * to other hosts are added to `complaints`.
 */
export async function openPage(browser, url, complaints = [], options = {}) {
  const context = await browser.newContext({
    viewport: { width: 1280, height: 800 },
    ignoreHTTPSErrors: true,
    ...options,
  });
  context.setDefaultTimeout(TIMEOUT_MS);
  const page = await context.newPage();
  page.on("pageerror", (error) => complaints.push(error.stack));
  page.on("console", (message) => /Content.Security.Policy/.test(message.text()) && complaints.push(message.text()));
  page.on("request", (request) => request.url().startsWith(url) || complaints.push(`request to ${request.url()}`));
  await page.goto(url);
  return page;
}

/** The button with this label, in a page or a part of it. */
export const button = (scope, name) => scope.getByRole("button", { name, exact: true });

/** The panel with this title. */
export const panel = (page, name) => page.getByRole("region", { name, exact: true });

/** Waits until a text is visible. */
export const sees = (scope, text) => scope.getByText(text).filter({ visible: true }).first().waitFor();

/** Goes to a place in the console, and waits until the page has taken it. */
export const visit = (page, place) =>
  page.evaluate(async (hash) => {
    if (location.hash === hash) return;
    location.hash = hash;
    await new Promise((resolve) => addEventListener("hashchange", resolve, { once: true }));
  }, `#${place}`);

/** Submits the form for signing in. */
export async function signIn(page, { user, password }) {
  await page.getByLabel("User").fill(user);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

/** Replaces the text of an editor. */
export async function write(page, name, text) {
  await page.getByRole("textbox", { name }).press("ControlOrMeta+a");
  await page.keyboard.insertText(text);
}

/** Runs a statement in the query box, and waits for its end. */
export async function query(page, text, action = "Run") {
  await write(page, "Statement", text);
  await button(page, action).click();
  await button(page, "Cancel").waitFor({ state: "hidden" });
}

const loops = (depth) =>
  depth ? `{$reduce: {input: {$range: [0, 10000]}, initialValue: "$_id", in: ${loops(depth - 1)}}}` : '"$$this"';

/** A statement that runs until it is ended. */
export const ENDLESS = `db.cities.aggregate([{$match: {name: "Alvand"}}, {$project: {score: ${loops(3)}}}])`;
