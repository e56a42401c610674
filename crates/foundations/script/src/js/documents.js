// Stored documents as proxies. A field is converted when a script reads it, and fields keep their order even if their names are numbers.
//
// The target of a proxy is its state. `fields` has the objects that the script has got, or all fields once `isLoaded` holds.

import { bridge } from "./host.js";

/** The property at which a proxy shows its state. */
export const STATE = Symbol("state");
/** Each search scans the document, so all fields are converted after so many. */
const SEARCHES_MAX = 16;

// Scripts may use these global names for their own variables.
const { Map, Proxy, Reflect } = globalThis;
const inherited = Object.create(Object.prototype, { [Symbol.toStringTag]: { value: "BSON" } });

export function load(state) {
  if (!state.isLoaded) {
    const items = state.read(bridge, true);
    const fields = new Map();
    for (let index = 0; index < items.length; index += 2) {
      const name = items[index];
      if (!fields.has(name)) fields.set(name, state.fields?.get(name) ?? items[index + 1]);
    }
    state.fields = fields;
    state.isLoaded = true;
  }
  return state.fields;
}

function change(state) {
  state.mayDiffer = true;
  return load(state);
}

const traps = {
  get(state, name) {
    if (typeof name !== "string") return name === STATE ? state : inherited[name];
    const value = state.isLoaded || ++state.searches > SEARCHES_MAX ? load(state).get(name) : (state.fields?.get(name) ?? state.read(bridge, name));
    if (typeof value === "object" && value !== null) {
      (state.fields ??= new Map()).set(name, value);
      state.mayDiffer = true;
    }
    return value === undefined ? inherited[name] : value;
  },
  set(state, name, value) {
    if (typeof name === "string") change(state).set(name, value);
    return true;
  },
  deleteProperty(state, name) {
    change(state).delete(name);
    return true;
  },
  getOwnPropertyDescriptor(state, name) {
    return load(state).has(name) ? { value: state.fields.get(name), writable: true, enumerable: true, configurable: true } : undefined;
  },
  defineProperty: (state, name, descriptor) => "value" in descriptor && traps.set(state, name, descriptor.value),
  has: (state, name) => load(state).has(name) || Reflect.has(inherited, name),
  ownKeys: (state) => [...load(state).keys()],
  preventExtensions: () => false,
};

/** The proxy around a reader of `decode.rs`. */
export const wrap = (read) => new Proxy({ read, fields: undefined, searches: 0, isLoaded: false, mayDiffer: false }, traps);
