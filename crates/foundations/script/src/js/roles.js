// Compiles a program of `document::script` to a function that takes the array of one call.

import { bridge, fail } from "./host.js";
import { defineScope } from "./globals.js";
import { keepLastMatch } from "./legacy.js";

/** The kinds of entries in `document::pipeline::accumulator::scripted`. The remaining kind is a state. */
const START = 0;
const ROW = 2;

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
  const text = source.replace(/;[;\s]*(\/\/[^"'`\n]*\s*|\/\*[^"'`*]*\*\/\s*)*$/, "");
  // A body may begin with a function too, but that has a name, and further statements follow it.
  const isBody = () => tryCompile(source) && !tryCompile(`(${text.replace(/};\s*\/[/*].*\s*$/, "}")}\n)`);
  if (/^(\s|\/\/.*\n|\/\*[^]*?\*\/)*(async\s+)?function\b/.test(source) && !isBody()) {
    const compiled = new Function(`const $compiled = ${source}\nreturn $compiled`)();
    return typeof compiled === "function" ? compiled : fail(139, "the source is not a function");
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
      if (items[index] === ROW) states.push(accumulate.call({}, stored(states.pop()), ...value));
      else states.push(items[index] === START ? init.apply({}, value) : value);
    }
    const state = states.reduce((left, right) => merge.call({}, stored(left), stored(right)));
    return items[0] && finalize ? finalize.call({}, stored(state)) : state;
  },
};

const readsLastMatch = (code) => /RegExp\s*[.[]/.test(code);

export function prepare({ role, sources, scope }) {
  defineScope(scope);
  const functions = sources.map(compile);
  if ([...sources, ...Object.values(scope ?? {}).filter((value) => typeof value === "function")].some(readsLastMatch)) keepLastMatch();
  return roles[role](...functions);
}
