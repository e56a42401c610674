// The functions that Rust calls: `raise` builds the objects for `decode.rs`, and `lower` takes objects apart for `encode.rs`.

import { bridge, describe, fail } from "./host.js";
import { MaxKey, MinKey, PARTS, Timestamp, make } from "./types.js";
import { STATE, load, wrap } from "./documents.js";
import { beginCall, checkState } from "./state.js";
import { compile, prepare } from "./roles.js";

function raise(kind, first, second) {
  switch (kind) {
    case "date": return new Date(first);
    case "regex": return new RegExp(first, second);
    case "timestamp": return Timestamp(first, second);
    case "javascript": return compile(first);
    case "minKey": return MinKey;
    case "maxKey": return MaxKey;
    default: return make(kind, first, second);
  }
}

/** `isResult` says that the value is no part of another one. Then its `_id` comes first. */
function lower(value, isResult) {
  if (typeof value === "bigint" || typeof value === "symbol") return [typeof value];
  const state = value[STATE];
  if (state && !state.mayDiffer) return ["stored", state.read];
  if (value[PARTS]) return value[PARTS];
  if (value instanceof Date) return ["date", value.getTime()];
  if (value instanceof RegExp) return ["regex", value.source, value.flags.replace(/[^imsu]/g, "")];
  if (typeof value === "function") return ["javascript", String(value)];
  const entries = state ? [...load(state)] : Object.entries(value);
  if (isResult && "_id" in value) entries.sort((left, right) => (right[0] === "_id") - (left[0] === "_id"));
  return ["object", state?.read, entries];
}

Object.assign(bridge, { beginCall, checkState, describe, fail, isPositive: (value) => value > 0, lower, prepare, raise, wellFormed: (text) => text.toWellFormed(), wrap });
export { bridge };
