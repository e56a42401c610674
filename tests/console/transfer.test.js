// The files that the console imports and exports. These tests need no browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { parseValue } from "../../console/src/shell/literal.js";
import { readDocuments } from "../../console/src/transfer/read.js";
import { FORMATS } from "../../console/src/transfer/write.js";

const read = (content) => readDocuments(Buffer.from(content));

function written(format, documents) {
  const writer = FORMATS[format].writer();
  parseValue(documents).forEach(writer.add);
  return [...writer.finish()].join("");
}

test("the forms of a JSON file give the same documents, with their text", () => {
  const documents = [String.raw`{"2":1.0,"1":"é}\"\\","a":[{"a":9007199254740993}]}`, '{"d":{"$date":"2020-01-01"}}'];
  const lines = documents.join("\n");
  for (const content of [
    lines,
    `\uFEFF${documents.join("\r\n\r\n")}\r\n`,
    documents.join(""),
    ` [\n${documents.join(" ,\n")}\n]\n`,
    Buffer.from(`\uFEFF${lines}`, "utf16le"),
    Buffer.from(`\uFEFF${lines}`, "utf16le").swap16(),
  ]) {
    assert.deepEqual(
      read(content).map(({ text }) => text),
      documents,
    );
  }
  assert.deepEqual(
    read('{\n"a": 1}\n\n{}').map(({ line }) => line),
    [1, 4],
  );
});

test("a file that could be misread is refused with the place and the reason", () => {
  for (const [content, message] of [
    ["name,count\nAda,1", /neither JSON nor JSON lines/],
    [Buffer.from('{"a": "é"}', "latin1"), /not text in UTF-8/],
    [Buffer.from([0x1f, 0x8b, 8, 0]), /not text/],
    [" \n", /no documents/],
    ["[]", /no documents/],
    ["[1, 2]", /1 was not expected/],
    ['[{"a": 1}', /array does not end/],
    ['[{"a": 1} {"a": 2}]', /\{ was not expected/],
    ['[{"a": 1}]\n[{"a": 2}]', /Line 2: \[ was not expected/],
    ['{"a": 1}\n{"a": "x', /Line 2: this document does not end/],
    ['{"a": 1}\n{a: 1}', /Line 2: this document is not valid JSON/],
    ['{"a": 007}', /not valid JSON/],
    ['{"a": 1, "b": {"a": 1},\n"a": 2}', /Line 2: the field "a" is given twice/],
    ['{"id": 9223372036854775808}', /too large/],
    ['{"n": -1e999}', /too large/],
    ['{"b": {"$binary": "aGk=", "$type": "00"}}', /old form/],
    ['{"r": {"$options": "", "$regex": "a"}}', /old form/],
    [`{"a": "${"é".repeat(4 * 2 ** 20)}"}`, /more than 7 MiB/],
  ]) {
    assert.throws(() => read(content), message);
  }
});

test("no text in a CSV file is a formula, and numbers keep their sign and digits", () => {
  const documents = String.raw`[
    {"=h": "=1+1", n: -5, a: {b: "@x", c: [1, "y"]}},
    {"=h": " +1", n: NumberLong("-9007199254740993"), d: ISODate("2020-01-02"), a: {b: "\t-2"}},
    {"=h": "'=1", n: -0.5, a: {b: 'say "a,b"\n'}, d: null}, {"=h": "＝1"}, {"=h": "it's a-b"}]`;
  const rows = [
    "'=h,n,a.b,a.c,d",
    `'=1+1,-5,'@x,"[1, ""y""]",`,
    `' +1,-9007199254740993,"'\t'-2",,2020-01-02T00:00:00.000Z`,
    `''=1,-0.5,"say ""a,b""\n",,`,
    "'＝1,,,,",
    "it's a-b,,,,",
  ];
  assert.equal(written("CSV", documents), `${rows.join("\n")}\n`);
  const parts = String.raw`[{a: "x;=1+1;", b: ["y;@z"]}, {a: 'x\r\n "+1\t', b: "a;b, -c"}]`;
  assert.equal(written("CSV", parts), `a,b\n"x;'=1+1;","[""y;'@z""]"\n"x\r\n' ""+1\t","a;b, -c"\n`);
  assert.equal(written("CSV", "[{a: null}]"), 'a\n""\n');
  for (const name of ["a.b", "t[0]", ""])
    assert.throws(() => written("CSV", `[{"${name}": 1}]`), /cannot keep the name/);
  assert.equal(written("CSV", '[{"No.": 1, "PM2.5": 2, "Area[1]": 3}]'), "No.,PM2.5,Area[1]\n1,2,3\n");
  assert.throws(() => written("CSV", '[{"1.2": 1, "1": {"2": 2}}]'), /two fields for the column 1.2/);
});

test("JSON files are valid, also without documents", () => {
  assert.deepEqual(JSON.parse(written("JSON", "[{a: 1}, {a: NumberLong(2)}]")), [
    { a: 1 },
    { a: { $numberLong: "2" } },
  ]);
  assert.deepEqual(JSON.parse(written("JSON", "[]")), []);
  assert.equal(written("JSON lines", '[{a: 1.0}, {b: "\\n"}]'), '{"a": 1.0}\n{"b": "\\n"}\n');
});
