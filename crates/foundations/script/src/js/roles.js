// Compiles a program of `document::script` to a function that takes the array of one call.

import { bridge, fail } from "./host.js";
import { keepLastMatch } from "./legacy.js";
import { beginCall, defineScope, given, guard, guardBuiltIns } from "./state.js";

/** The kinds of entries in `document::pipeline::accumulator::scripted`. The remaining kind is a state. */
const START = 0;
const ROW = 2;
/** What may follow a function. */
const FILLER = /\/\/.*|\/\*[^]*?\*\/|[\s;]+/g;

function tryCompile(body) {
  try {
    return new Function(body);
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}

/** The source is a function, or the body of one. A body returns its last statement, if that is an expression. */
export function compile(source) {
  if (!source.trim()) fail(139, "the source is empty");
  if (/RegExp\s*[.[]/.test(source)) keepLastMatch();
  guardBuiltIns(source);
  const text = source.replace(/;[;\s]*(\/\/[^"'`\n]*\s*|\/\*[^"'`*]*\*\/\s*)*$/, "");
  // A body may begin with a function too, but that has a name, and further statements follow it.
  const isBody = () => tryCompile(source) && !tryCompile(`(${text.replace(/};\s*\/[/*].*\s*$/, "}")}\n)`);
  const prefix = /^(\s|\/\/.*\n|\/\*[^]*?\*\/)*(?=(async\s+)?function\b)/.exec(source)?.[0];
  if (prefix !== undefined && !isBody()) {
    const compiled = new Function(`const $compiled = ${source}\nreturn $compiled`)();
    // Any other code runs once for each engine, and could leave state in a closure.
    const own = typeof compiled === "function" ? String(compiled) : "";
    if (own && source.startsWith(own, prefix.length) && !source.slice(prefix.length + own.length).replace(FILLER, "")) return compiled;
    fail(139, "the source is not a single function. Move other code, such as the variables of a closure, into the function");
  }
  const whole = new Function(source);
  // The engine shows no syntax tree, so this tries each place where a statement can begin.
  for (const { index } of text.matchAll(/^|(?<=;)|(?<=[}\n])(?=\s*[\w$"'!])/g)) {
    const [before, last] = [text.slice(0, index), text.slice(index)];
    const returning = tryCompile(`(${last}\n)`) && tryCompile(before) && tryCompile(`${before};return (${last}\n)`);
    if (returning) return returning;
  }
  return whole;
}

/** A value after a way through BSON. States take it between all calls, so that no result depends on where a batch ends. */
const stored = (value) => (typeof value === "number" ? value : bridge.copy(bridge, value));

const roles = {
  // `engine.rs` passes the elements of the array as arguments, and a new object as `this`.
  function: (body) => body,

  where(condition) {
    given.add("fullObject").add("obj");
    globalThis.fullObject = true;
    return (values) => !!condition.call((globalThis.obj = values[0]));
  },

  map(map) {
    let emitted;
    function emit(key, value) {
      if (arguments.length !== 2) fail(31220, "emit takes 2 args");
      const pair = { k: key ?? null, v: value };
      // The script may change its objects afterwards.
      emitted.push(typeof key === "object" || typeof value === "object" ? stored(pair) : pair);
    }
    given.add("emit");
    guard("the built-in 'emit'", emit);
    return (values) => {
      globalThis.emit = emit;
      emitted = [];
      map.call(values[0]);
      return emitted;
    };
  },

  // The items are a flag for the last call of a group, and then the kinds and values of its entries.
  reduce: (reduce) => (items) => {
    const values = [];
    for (let index = 1; index < items.length; index += 2) {
      if (items[index] !== START) values.push(items[index + 1]);
    }
    // MongoDB passes the last value first.
    return reduce.call({}, items[2], values.reverse());
  },

  accumulator: (init, accumulate, merge, finalize) => (items) => {
    const states = [];
    for (let index = 1; index < items.length; index += 2) {
      const value = items[index + 1];
      beginCall();
      if (items[index] === ROW) states.push(accumulate.call({}, stored(states.pop()), ...value));
      else states.push(items[index] === START ? init.apply({}, value) : value);
    }
    const state = states.reduce((left, right) => {
      beginCall();
      return merge.call({}, stored(left), stored(right));
    });
    beginCall();
    return items[0] && finalize ? finalize.call({}, stored(state)) : state;
  },
};

export function prepare({ role, sources, scope }) {
  defineScope(scope);
  const functions = sources.map(compile);
  for (const compiled of functions) guard("its own function", compiled);
  return roles[role](...functions);
}
