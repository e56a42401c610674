// What the user may do. This only decides which buttons are shown: the server checks every command.

import { createContext } from "preact";
import { useContext } from "preact/hooks";

/** The privileges from `connectionStatus`, or undefined if everything is allowed. */
export const Privileges = createContext();

function covers(resource, db, collection) {
  if (resource.anyResource) return true;
  if (db === undefined) return resource.cluster;
  if (resource.db !== "" && resource.db !== db) return false;
  if (resource.collection !== "") return resource.collection === collection;
  return !collection.startsWith("system.") && (resource.db === db || !["config", "local"].includes(db));
}

/** Returns `may(action, db, collection)`. Without a database, it asks about the cluster. */
export function useMay() {
  const privileges = useContext(Privileges);
  return (action, db, collection) =>
    privileges?.some(
      ({ resource, actions }) =>
        covers(resource, db, collection) && (actions.includes(action) || actions.includes("anyAction")),
    ) ?? true;
}

/**
 * Returns whether an action is allowed on any resource.
 * @returns {(action: string) => boolean}
 */
export function useMaySomewhere() {
  const privileges = useContext(Privileges);
  return (action) =>
    privileges?.some(({ actions }) => actions.includes(action) || actions.includes("anyAction")) ?? true;
}
