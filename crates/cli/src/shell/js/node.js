// The parts of Node that setup scripts use: `process`, files, paths, hashes, assertions, and `require` of these and of local files.

import { BSONValue, UUID } from "./bson.js";
import { Buffer } from "./buffer.js";
import { host, isObject, namedError } from "./host.js";
import { inspect } from "./inspect.js";
import { quiet } from "./regexp.js";
import { evaluate } from "./tasks.js";

const { directory, hostname, ...facts } = host("process");

const process = {
  ...facts,
  cwd: () => directory,
  /** @type {(code?: number) => never} */
  exit: (code) => host("quit", code ?? process.exitCode ?? 0),
  stdout: { write: (text) => void host("write", host("harmless", String(text))) },
  stderr: { write: (text) => void host("warn", String(text)) },
};

/** @type {Record<string, string | ((...paths: string[]) => string | boolean)>} */
export const path = {
  sep: "/",
  isAbsolute: (name) => name.startsWith("/"),
  normalize(name) {
    const [kept, root] = [[], path.isAbsolute(name) ? "/" : ""];
    for (const part of name.split("/")) {
      if (part === ".." && (root || (kept.length && kept.at(-1) !== ".."))) kept.pop();
      else if (part && part !== ".") kept.push(part);
    }
    return root + kept.join("/") || ".";
  },
  join: (...parts) => path.normalize(parts.filter(Boolean).join("/")),
  resolve: (...parts) => parts.reduce((base, part) => path.join(path.isAbsolute(part) ? "" : base, part), directory),
  dirname: (name) => name.replace(quiet(/\/*[^/]*\/*$/), "") || (path.isAbsolute(name) ? "/" : "."),
  basename(name, suffix) {
    const last = name.split("/").findLast(Boolean) ?? "";
    return suffix && last.endsWith(suffix) ? last.slice(0, -suffix.length) : last;
  },
  extname: (name) => quiet(/.(\.[^.]*)$/).exec(path.basename(name))?.[1] ?? "",
};

/** @typedef {string | {encoding?: string, flag?: string, recursive?: boolean, withFileTypes?: boolean}} FileOptions */

/** @type {(options?: FileOptions) => string | undefined} */
const encodingIn = (options) => (typeof options === "string" ? options : options?.encoding);

/** @type {(flag: string) => (name: string, data: string | Uint8Array, options?: FileOptions) => void} */
const writer = (flag) => (name, data, options) => {
  if (options?.mode !== undefined) throw new TypeError("the shell does not set the mode of a file; use umask");
  host("file", options?.flag ?? flag, name, Buffer.from(data, encodingIn(options)));
};

/** @type {Record<string, (name: string, options?: FileOptions) => unknown>} */
const fs = {
  readFileSync(name, options) {
    const [file, encoding] = [name === 0 ? "/dev/stdin" : name, encodingIn(options)];
    if (quiet(/^utf-?8$/i).test(encoding)) return host("file", "readText", file);
    const { buffer } = host("file", "read", file);
    return encoding ? buffer.toString(encoding) : buffer;
  },
  writeFileSync: writer("w"),
  appendFileSync: writer("a"),
  statSync(name) {
    const { size, isFile, isDirectory } = host("file", "stat", name);
    return { size: Number(size), isFile: () => isFile, isDirectory: () => isDirectory };
  },
  existsSync(name) {
    try {
      return Boolean(fs.statSync(name));
    } catch {
      return false;
    }
  },
  readdirSync(folder, options) {
    if (options?.recursive) throw new TypeError("readdirSync lists only one directory");
    const names = host("file", "list", folder).sort();
    return options?.withFileTypes ? names.map((name) => ({ name, ...fs.statSync(`${folder}/${name}`) })) : names;
  },
  mkdirSync: (name, options) => void host("file", "mkdir", name, Boolean(options?.recursive)),
  unlinkSync: (name) => void host("file", "unlink", name),
};
fs.promises = Object.fromEntries(Object.entries(fs).map(([name, run]) => [name.replace("Sync", ""), async (...args) => run(...args)]));

const crypto = {
  randomUUID: () => new UUID().toString(),
  /** @type {(count: number) => Buffer} */
  randomBytes: (count) => host("randomBytes", count | 0).buffer,
  /** @param {string} algorithm */
  createHash(algorithm) {
    const parts = [];
    return {
      update(data, encoding) {
        parts.push(Buffer.from(data, encoding));
        return this;
      },
      digest(encoding) {
        const { buffer } = host("digest", algorithm.toLowerCase(), Buffer.concat(parts));
        return encoding ? buffer.toString(encoding) : buffer;
      },
    };
  },
};

/** @type {(a: unknown, b: unknown) => boolean} */
// eslint-disable-next-line eqeqeq -- this is the operator of scripts
export const isLooselyEqual = (a, b) => a == b;

/** @type {(a: any, b: any, isSame?: typeof Object.is) => boolean} */
function isDeepEqual(a, b, isSame = Object.is) {
  if (!isObject(a) || !isObject(b)) return isSame(a, b);
  const isOpaque = (value) => [BSONValue, Date, RegExp, Map, Set].some((type) => value instanceof type);
  const text = (value) => inspect(value, { depth: null, maxArrayLength: null });
  if (isOpaque(a) || isOpaque(b)) return text(a) === text(b);
  const names = Object.keys(a);
  const isAlike = Array.isArray(a) === Array.isArray(b) && names.length === Object.keys(b).length;
  return isAlike && names.every((name) => Object.hasOwn(b, name) && isDeepEqual(a[name], b[name], isSame));
}

/** @param {unknown} holds @param {string | Error} message */
function assert(holds, message = "the assertion has failed") {
  if (!holds) throw message instanceof Error ? message : Object.assign(namedError("AssertionError", message), { code: "ERR_ASSERTION" });
}

/** @type {(holds: (actual: any, expected: any) => boolean, relation: string) => Function} */
const assertion = (holds, relation) => (actual, expected, message) => {
  if (!holds(actual, expected)) assert(false, message ?? `expected ${inspect(actual)} ${relation} ${inspect(expected)}`);
};

/** @type {(error: any, expected: any) => boolean} A pattern, a class, a predicate, or some fields. */
function isExpected(error, expected) {
  if (expected instanceof RegExp) return expected.test(error);
  if (expected === Error || expected?.prototype instanceof Error) return error instanceof expected;
  if (typeof expected === "function") return expected(error) === true;
  const has = ([name, value]) => (value instanceof RegExp ? value.test(error[name]) : isDeepEqual(error[name], value));
  return !isObject(expected) || Object.entries(expected).every(has);
}

Object.assign(assert, {
  ok: assert,
  fail: (message) => assert(false, message),
  equal: assertion(isLooselyEqual, "=="),
  notEqual: assertion((a, b) => !isLooselyEqual(a, b), "!="),
  strictEqual: assertion(Object.is, "==="),
  notStrictEqual: assertion((a, b) => !Object.is(a, b), "!=="),
  deepEqual: assertion((a, b) => isDeepEqual(a, b, isLooselyEqual), "to equal"),
  deepStrictEqual: assertion(isDeepEqual, "to equal"),
  match: assertion((text, pattern) => pattern.test(text), "to match"),
  throws(action, expected) {
    try {
      action();
    } catch (error) {
      return assert(isExpected(error, expected), error);
    }
    assert(false, "expected an error");
  },
});

/** The modules, which are also global names. */
export const modules = {
  assert,
  crypto,
  fs,
  os: { EOL: "\n", hostname: () => hostname, homedir: () => process.env.HOME, tmpdir: () => process.env.TMPDIR ?? "/tmp" },
  path,
  process,
  util: { inspect, isDeepStrictEqual: isDeepEqual },
};

/** @type {Map<string, {exports: unknown}>} */
const required = new Map();

/** @type {(file: string) => string} */
const source = (file) => host("file", "readText", file);

/** @type {(name: string) => true} Runs a file in the global scope. */
export function load(name) {
  const file = path.resolve(name);
  evaluate({ ...host("rewrite", source(file), file), name: file, path: file });
  return true;
}

/** @type {(name: string, folder: string) => unknown} `folder` is that of the file that asks. */
export function requireFrom(name, folder) {
  const builtIn = { __proto__: null, ...modules, "fs/promises": fs.promises, buffer: { Buffer } }[name.replace(quiet(/^node:/), "")];
  if (builtIn) return builtIn;
  const isLocal = quiet(/^[./]/).test(name);
  const candidates = isLocal ? ["", ".js", ".json", "/index.js"].map((ending) => path.resolve(folder, name) + ending) : [];
  const file = candidates.find((candidate) => fs.existsSync(candidate) && fs.statSync(candidate).isFile());
  if (!file) {
    const message = `Cannot find module '${name}'; the shell has local files, and ${Object.keys(modules).join(", ")}`;
    throw Object.assign(new Error(message), { code: "MODULE_NOT_FOUND" });
  }
  if (!required.has(file)) runModule(file);
  return required.get(file).exports;
}

/** @param {string} file */
function runModule(file) {
  const [module, folder] = [{ exports: {} }, path.dirname(file)];
  // A module that requires itself gets what it has exported so far.
  required.set(file, module);
  try {
    if (file.endsWith(".json")) return void (module.exports = JSON.parse(source(file)));
    const wrapped = `(function (module, exports, require, __filename, __dirname) { ${source(file)}\n})`;
    evaluate({ ...host("rewrite", wrapped, file), name: file })(module, module.exports, (name) => requireFrom(name, folder), file, folder);
  } catch (error) {
    required.delete(file);
    throw error;
  }
}
