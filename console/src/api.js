// All requests of the page. They go to the node that served it, which runs commands as it does for any client.

import { decode, encode, toPlain } from "./bson/value.js";

/** Browsers send a cookie to all ports of a host. So a session also has a proof, which only this origin can read. */
const PROOF = "psdb.proof";

/** Fields of the cluster's replies that are printed or sent back, and must keep their types and order. */
const EXACT_FIELDS = ["command", "first", "key", "lsid"];

/** Gets the event "expired" when the node no longer knows the session. */
export const sessionEvents = new EventTarget();

async function send(method, path, body, signal) {
  const headers = { "Content-Type": "application/json", "X-PSDB-Console": localStorage.getItem(PROOF) ?? "1" };
  let response, text;
  try {
    response = await fetch(`api/${path}`, { method, headers, body, signal });
    text = await response.text();
  } catch (cause) {
    throw new Error(`The node at ${location.host} does not answer.`, { cause });
  }
  if (response.ok) return text;
  if (response.status === 401 && path === "command") sessionEvents.dispatchEvent(new Event("expired"));
  const isJson = response.headers.get("Content-Type")?.includes("json");
  throw new Error(isJson ? JSON.parse(text).errmsg : `The node answered with HTTP status ${response.status}.`);
}

/** Runs a command, and returns its reply as a BSON value. The error of a failure has `codeName` and `reply`. */
export async function run(db, command, signal) {
  const reply = decode(await send("POST", "command", encode({ db, command }), signal));
  const failure = toPlain(reply.get("ok")) ? (reply.get("writeErrors")?.[0] ?? reply.get("writeConcernError")) : reply;
  if (!failure) return reply;
  const written = toPlain(reply.get("n")) ? ` (documents written: ${toPlain(reply.get("n"))})` : "";
  throw Object.assign(new Error(failure.get("errmsg") + written), { codeName: failure.get("codeName"), reply });
}

/** Runs a command on the database `admin`, and returns its reply as ordinary JavaScript. */
export const admin = async (command, signal) => toPlain(await run("admin", command, signal), EXACT_FIELDS);

/** The documents of a reply, and its `cursor` if that has more. */
export function batchOf(reply) {
  const { firstBatch, nextBatch, id, ns } = Object.fromEntries(reply.get("cursor"));
  const [db, collection] = splitNamespace(ns);
  return { documents: firstBatch ?? nextBatch, cursor: toPlain(id) ? { db, collection, id } : undefined };
}

/** The next batch of a cursor. */
export const nextBatch = async ({ db, collection, id }, signal) =>
  batchOf(await run(db, { getMore: id, collection, batchSize: 1000 }, signal));

/** Closes a cursor, if there is one. A failure does not matter, because cursors also expire. */
export function closeCursor(cursor) {
  if (cursor) run(cursor.db, { killCursors: cursor.collection, cursors: [cursor.id] }).catch(() => {});
}

/** All documents of a command that returns a cursor. */
export async function readAll(db, command, signal) {
  const batches = [batchOf(await run(db, command, signal))];
  while (batches.at(-1).cursor) batches.push(await nextBatch(batches.at(-1).cursor, signal));
  return batches.flatMap((batch) => batch.documents);
}

/** The database and the collection of "database.collection". */
export function splitNamespace(namespace) {
  const [db, ...rest] = namespace.split(".");
  return [db, rest.join(".")];
}

/** `{user, needsSignIn, privileges}`. There are no `privileges` if the node lets everybody do everything. */
export async function readSession(signal) {
  const session = JSON.parse(await send("GET", "session", undefined, signal));
  if (!session.user) return session;
  const { authInfo } = await admin({ connectionStatus: 1, showPrivileges: true }, signal);
  return { ...session, privileges: authInfo.authenticatedUserPrivileges };
}

/** Starts a session with `{user, password, db}`. */
export async function signIn(credentials) {
  const { proof } = JSON.parse(await send("POST", "session", JSON.stringify(credentials)));
  localStorage.setItem(PROOF, proof);
}

/** Ends the session. Without its proof it cannot be used, even if the node did not answer. */
export const signOut = () => send("DELETE", "session").finally(() => localStorage.removeItem(PROOF));
