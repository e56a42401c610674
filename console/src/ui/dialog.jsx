// Dialogs. A button that changes the cluster first shows what will happen, and the command that does the same.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useEvent, useTask } from "../hooks.js";
import { useMajority } from "../majority.js";
import { Copyable, Failure } from "./parts.jsx";

/** A modal dialog. The browser keeps the focus in it, and returns the focus when it closes. */
export function Dialog({ title, onClose, children }) {
  const element = useRef();
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog.showModal();
    return () => dialog.close();
  }, []);
  // The event also comes from a field in it, if the user chooses no file.
  const cancel = ({ target }) => target === element.current && onClose();
  return (
    <dialog ref={element} aria-label={title} onCancel={cancel}>
      <div class="stack">
        <div class="row">
          <h2 class="grow">{title}</h2>
          <button onClick={onClose}>Close</button>
        </div>
        {children}
      </div>
    </dialog>
  );
}

/**
 * The content of a dialog that calls `perform()`. Users who are not `allowed` to can still copy the command.
 * @param {object} props
 * @param {import("preact").ComponentChildren} props.about
 * @param {string} props.command
 * @param {string} props.verb
 * @param {boolean} props.allowed
 * @param {boolean} [props.destroys] whether data is lost
 * @param {boolean} [props.isLocal] whether it also works without a majority of the nodes
 * @param {() => Promise<unknown>} props.perform
 * @param {() => void} props.onDone
 * @param {import("preact").ComponentChildren} [props.children]
 */
export function Action({ about, command, verb, allowed, destroys, isLocal, perform, onDone, children }) {
  const task = useTask();
  const isPossible = useMajority() || isLocal;
  function submit(event) {
    event.preventDefault();
    if (!allowed || !isPossible || task.busy) return;
    task.start(async (signal) => {
      await perform().catch((error) => {
        if (signal.aborted) dispatchEvent(new CustomEvent("latefailure", { detail: `${command}: ${error.message}` }));
        throw error;
      });
      if (!signal.aborted) onDone();
    });
  }
  return (
    <form class="stack" onSubmit={submit}>
      <p>{about}</p>
      {children}
      <Copyable text={command} />
      <Failure error={task.error} />
      <div class="row end">
        <span class="muted" role="status">
          {task.busy && "Working. It continues if you close this."}
          {!allowed && "Your roles do not allow this."}
          {allowed && !isPossible && "This needs a majority of the nodes."}
        </span>
        {allowed && isPossible && (
          <button class={destroys ? "primary destroys" : "primary"} disabled={task.busy}>
            {verb}
          </button>
        )}
      </div>
    </form>
  );
}

/** Reports an `Action` that has failed after the user closed it. */
export function LateFailure() {
  const [message, setMessage] = useState();
  useEvent(window, "latefailure", ({ detail }) => setMessage(detail));
  return (
    message && (
      <div class="notice critical row" role="alert">
        <span class="grow">{message}</span>
        <button onClick={() => setMessage()}>Dismiss</button>
      </div>
    )
  );
}
