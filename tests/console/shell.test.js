// The parts of the console that need no browser: values, statements, and commands to copy.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { print, printLines } from "../../console/src/bson/print.js";
import { decode, encode } from "../../console/src/bson/value.js";
import { commandLine } from "../../console/src/format.js";
import { parseValue } from "../../console/src/shell/literal.js";
import { lossesOf } from "../../console/src/shell/losses.js";
import { COLLECTION_METHODS, CURSOR_METHODS, DATABASE_METHODS } from "../../console/src/shell/methods.js";
import { parseStatement } from "../../console/src/shell/statement.js";

test("values survive printing and parsing", () => {
  for (const json of [
    String.raw`{"b":1,"2":2,"1":{"__proto__":null},"":["\":","\\"]}`,
    '[{"$numberLong":"-9223372036854775808"},{"$numberLong":"1"},{"$numberDecimal":"1.50E+3"},-2147483648]',
    '[{"$numberDouble":"-0.0"},{"$numberDouble":"1e300"},{"$numberDouble":"NaN"},{"$numberDouble":"-Infinity"}]',
    '[{"$date":{"$numberLong":"-1"}},{"$date":{"$numberLong":"9223372036854775807"}}]',
    '[{"$date":5},{"$binary":{}},{"$numberLong":"1\\"), x"},{"$timestamp":null}]',
  ]) {
    assert.equal(encode(parseValue(printLines(decode(json)))), json);
  }
});

test("statements become commands", () => {
  const find = '{find: "a.b", filter: {n: 1.0}, sort: {z: 1, "0": -1}, limit: 5}';
  for (const [statement, command] of [
    ["/* x */ db.a.b.find({n: 1.0}).sort({z: 1, 0: -1}).limit(5); // y", find],
    ["find a.b {n: 1.0} sort {z: 1, 0: -1} limit 5", find],
    [
      "db['a b'].deleteOne({n: 9007199254740993})",
      '{delete: "a b", deletes: [{q: {n: NumberLong("9007199254740993")}, limit: 1}]}',
    ],
    ["delete a {n: /}/i} multi", '{delete: "a", deletes: [{q: {n: RegExp("}", "i")}, limit: 0}]}'],
    ["db.a.explain().count()", '{explain: {count: "a"}, verbosity: "queryPlanner"}'],
  ]) {
    assert.equal(print(parseStatement(statement).command), command);
  }
});

test("a filter or a pipeline alone runs on the open collection", () => {
  for (const [statement, command] of [
    ['// x\n{country: "IS"};', '{find: "a.b", filter: {country: "IS"}}'],
    ["{} sort {n: -1} limit 2", '{find: "a.b", filter: {}, sort: {n: -1}, limit: 2}'],
    ['[{$count: "n"}]', '{aggregate: "a.b", pipeline: [{$count: "n"}], cursor: {}}'],
  ]) {
    assert.equal(print(parseStatement(statement, "a.b").command), command);
  }
  assert.throws(() => parseStatement("{}"), /Open a collection/);
});

test("every way to destroy something is a loss, and nothing else is", () => {
  const bulk = (operation) =>
    `db.adminCommand({bulkWrite: 1, ops: [${operation}], nsInfo: [{ns: "x.y"}, {ns: "e.b.c"}]})`;
  for (const [statement, expected] of [
    ["db.getSiblingDB('e').dropDatabase()", "database e"],
    ["db.runCommand('dropDatabase')", "database d"],
    ["drop a", "collection d a"],
    ["db.runCommand({drop: 'a'})", "collection d a"],
    ["db.a.deleteMany({_id: {$exists: true}})", "documents d a"],
    ["db.a.remove({})", "documents d a"],
    ["delete a {} multi", "documents d a"],
    ["db.runCommand({delete: 'a', deletes: [{q: {}, limit: 1}, {q: {}, limit: 0.0}]})", "documents d a"],
    [bulk("{delete: 1, filter: {}, multi: true}"), "documents e b.c"],
    [bulk("{update: 1, filter: {}, updateMods: {$unset: {n: 1}}, multi: true}"), "values e b.c"],
    ["db.a.updateMany({}, {$unset: {n: 1}})", "values d a"],
    ["db.a.aggregate([{$out: 'b'}])", "replaced d b"],
    ["db.a.aggregate([{$out: {db: 'e', coll: 'b'}}])", "replaced e b"],
    ["db.adminCommand({renameCollection: 'd.a', to: 'e.b', dropTarget: true})", "replaced e b"],
    ["db.runCommand({convertToCapped: 'a', size: 1})", "oldest d a"],
    ["db.runCommand({collMod: 'a', index: {name: 't_1', expireAfterSeconds: 1}})", "oldest d a"],
    ["db.a.createIndex({t: 1}, {expireAfterSeconds: 0})", "oldest d a"],
    ["db.runCommand({deleteIndexes: 'a', index: '*'})", "indexes d a"],
    ["db.runCommand({dropAllUsersFromDatabase: 1})", "access d"],
    ["db.a.deleteOne({})", ""],
    [bulk("{delete: 1, filter: {}}"), ""],
    ["db.a.updateMany({n: 1}, {$set: {n: 2}})", ""],
    ["db.a.explain().deleteMany({})", ""],
    ["db.a.find({drop: 'a'})", ""],
    ["db.runCommand({delete: 'a', deletes: [null, 1]})", ""],
    ["db.runCommand({})", ""],
  ]) {
    const { db = "d", command } = parseStatement(statement);
    const found = lossesOf(db, command).map(({ kind, db, collection = "" }) => `${kind} ${db} ${collection}`.trim());
    assert.equal(found.join(), expected, statement);
  }
});

test("code and dangerous mistakes are refused", () => {
  for (const [statement, message] of [
    ["db.a.find({n: alert(1)})", /does not run JavaScript/],
    ["db.a.constructor('x')", /no method/],
    ["db.a.find(); db.a.drop()", /more text/],
    ["drop a {n: 1}", /no arguments/],
    ["db.a.deleteMany()", /must be a document/],
    ["db.a.deleteMany({n: 1, n: 2})", /twice/],
    ["db.a.updateOne({}, {n: 1})", /operators/],
    ["db.a.drop({n: 1})", /no arguments/],
    ["db.dropDatabase('other')", /no arguments/],
    ["db.a.find({d: ISODate('2023-02-30')})", /not a date/],
  ]) {
    assert.throws(() => parseStatement(statement), message);
  }
});

test("psdb shell has the methods of the box, and the box has its words", () => {
  const source = (file) => readFileSync(new URL(`../../crates/cli/src/shell/${file}`, import.meta.url), "utf8");
  const files = readdirSync(new URL("../../crates/cli/src/shell/method", import.meta.url));
  const tables = files.map((file) => source(`method/${file}`)).join("\n");
  const theirs = [...tables.matchAll(/ (?:method|scripted)\(\s*"(\w+)"/g)].map(([, name]) => name);
  const ours = [COLLECTION_METHODS, CURSOR_METHODS, DATABASE_METHODS].flatMap((methods) => [...methods.keys()]);
  for (const name of ours) assert.ok(theirs.includes(name), name);
  const examples = [...source("rewrite/words.rs").matchAll(/^ {4}\("\w+", (".*")\),$/gm)];
  assert.ok(examples.length);
  for (const [, example] of examples) assert.ok(parseStatement(JSON.parse(example)).command);
});

test("a name in a copied command stays one word", () => {
  const name = "a.b'; echo $(id) `id` \"\n*";
  assert.equal(execFileSync("sh", ["-c", commandLine("printf", "%s", name)], { encoding: "utf8" }), name);
});
