// The place in the console is in the hash of its address: `#data?db=shop&collection=orders`. Anybody can send the user
// to such an address, so it only says what to show, and never contains a statement.

import { useState } from "preact/hooks";
import { useEvent } from "./hooks.js";

/** The address of a view. */
export const link = (view, parameters) => `#${view}${parameters ? `?${new URLSearchParams(parameters)}` : ""}`;

/** The current `{view, parameters}`. */
export function useRoute() {
  const [hash, setHash] = useState(location.hash);
  useEvent(window, "hashchange", () => setHash(location.hash));
  const [view, query] = hash.slice(1).split("?");
  return { view, parameters: Object.fromEntries(new URLSearchParams(query)) };
}
