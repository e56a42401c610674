// How components get their data. A request is cancelled when its component goes away, a late reply never replaces a
// newer one, and a hidden tab does not poll.

import { useLayoutEffect, useRef, useState } from "preact/hooks";

const RETRY_MS = 2000;
const POLL_TIMEOUT_MS = 10_000;

/**
 * Calls `load(signal)` whenever `inputs` change.
 * @template T
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {unknown[]} inputs
 * @returns {{data?: T, error?: Error, reload: () => void}}
 */
export function useLoad(load, inputs) {
  const [state, setState] = useState({});
  const [round, setRound] = useState(0);
  useLayoutEffect(() => {
    const controller = new AbortController();
    const finish = (outcome) => controller.signal.aborted || setState(outcome);
    load(controller.signal).then(
      (data) => finish({ data }),
      (error) => finish({ error }),
    );
    return () => controller.abort();
  }, [...inputs, round]);
  return { ...state, reload: () => setRound((before) => before + 1) };
}

async function poll(load, signal, report) {
  let data;
  while (!signal.aborted) {
    try {
      data = await load(AbortSignal.any([signal, AbortSignal.timeout(POLL_TIMEOUT_MS)]), data);
      if (!signal.aborted) report({ data, error: undefined });
    } catch (error) {
      if (!signal.aborted) report({ error });
      // Each refusal is a line in the audit log.
      if (error.codeName === "Unauthorized") return;
    }
    await new Promise((resolve) => setTimeout(resolve, data?.refreshMs ?? RETRY_MS));
    if (document.hidden) {
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true, signal }));
    }
  }
}

/**
 * Calls `load(signal, previous)` again and again, with the pause that its result has in `refreshMs`. It starts without
 * `previous` when `inputs` change. Returns `{data, error}`: the last data stays after an error and while `paused`.
 * @template T
 * @param {(signal: AbortSignal, previous?: T) => Promise<T>} load
 * @param {unknown[]} inputs
 * @returns {{data?: T, error?: Error}}
 */
export function usePoll(load, inputs, paused = false) {
  const [state, setState] = useState({});
  useLayoutEffect(() => {
    const controller = new AbortController();
    if (!paused) poll(load, controller.signal, (change) => setState((before) => ({ ...before, ...change })));
    return () => controller.abort();
  }, [...inputs, paused]);
  return state;
}

/**
 * For work that the user starts.
 * @returns {{start: (work: (signal: AbortSignal) => unknown) => void, cancel: () => void, busy?: boolean, error?: Error}}
 */
export function useTask() {
  const [state, setState] = useState({});
  const running = useRef();
  const cancel = () => running.current?.abort();
  useLayoutEffect(() => cancel, []);
  async function start(work) {
    cancel();
    const controller = (running.current = new AbortController());
    setState({ busy: true });
    let error;
    try {
      await work(controller.signal);
    } catch (failure) {
      error = controller.signal.aborted ? new Error("Cancelled. A write may have been applied.") : failure;
    }
    if (running.current === controller) setState({ error });
  }
  return { ...state, start, cancel };
}

/** Calls `handle` for the events of a target while the component exists. */
export function useEvent(target, name, handle) {
  useLayoutEffect(() => {
    target.addEventListener(name, handle);
    return () => target.removeEventListener(name, handle);
  });
}
