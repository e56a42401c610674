// The index that the server suggests for a query, in `explain` and for slow queries.

import { useState } from "preact/hooks";
import { run } from "../api.js";
import { collectionPath, print } from "../bson/print.js";
import { useMay } from "../privileges.js";
import { COLLECTION_METHODS } from "../shell/methods.js";
import { Action } from "./dialog.jsx";

/** Shows a `suggestedIndex` with its reason and cost, and creates it on request. */
export function IndexAdvice({ db, collection, index, onCreated }) {
  const may = useMay();
  const [created, setCreated] = useState(false);
  if (created)
    return (
      <p class="notice ok" role="status">
        The index {print(index.key)} was created.
      </p>
    );
  return (
    <Action
      about={
        <>
          <strong>An index on {print(index.key)} would help.</strong> {index.reason} {index.cost}
        </>
      }
      command={`db.getSiblingDB(${print(db)})${collectionPath(collection)}.createIndex(${print(index.key)})`}
      verb="Create index"
      allowed={may("createIndex", db, collection)}
      perform={() => run(db, COLLECTION_METHODS.get("createIndex")(collection, index.key).command)}
      onDone={() => {
        setCreated(true);
        onCreated?.();
      }}
    />
  );
}
