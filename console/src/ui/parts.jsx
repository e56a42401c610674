// The small components from which all views are made.

import { useEffect, useId, useRef, useState } from "preact/hooks";
import { byName, count, number } from "../format.js";

/** @import { ComponentChildren } from "preact" */

/**
 * A box with a heading, and `tools` beside it.
 * @param {{title: string, tools?: ComponentChildren, children?: ComponentChildren}} props
 */
export function Panel({ title, tools, children }) {
  return (
    <section class="panel stack" aria-label={title}>
      <div class="row">
        <h2 class="grow">{title}</h2>
        {tools}
      </div>
      {children}
    </section>
  );
}

/** A state in a word. The level is "ok", "warning", "critical" or "unknown". */
export const Badge = ({ level, children }) => <span class={`badge ${level}`}>{children}</span>;

/** Stands where there is nothing to show. */
export const Empty = ({ children }) => <p class="empty">{children}</p>;

/** The message of an error, if there is one. */
export const Failure = ({ error }) =>
  error && (
    <p class="notice critical" role="alert">
      {error.message}
    </p>
  );

/**
 * Shows the outcome of `useLoad` or `usePoll`. Its child is a function of the data.
 * @param {{from: {data?: any, error?: Error}, children: (data: any) => ComponentChildren}} props
 */
export function Loaded({ from: { data, error }, children }) {
  const silent = data?.silent?.map(({ node }) => node).sort() ?? [];
  return (
    <>
      <Failure error={error} />
      {silent.length > 0 && (
        <p class="muted">
          This is without {silent.length > 5 ? count(silent.length, "node") : silent.join(", ")}, which did not answer.
        </p>
      )}
      {data ? children(data) : !error && <Empty>Loading…</Empty>}
    </>
  );
}

/** A row of buttons of which one is chosen. */
export function Choice({ label, options, value, onChange }) {
  return (
    <div class="choice" role="group" aria-label={label}>
      {options.map((option) => (
        <button key={option} type="button" aria-pressed={option === value} onClick={() => onChange(option)}>
          {option}
        </button>
      ))}
    </div>
  );
}

/** A list to choose from. With `all`, it has a first entry of this name, whose value is undefined. */
export function Select({ label, all, options, value, onChange }) {
  return (
    <select aria-label={label} value={value ?? ""} onChange={(event) => onChange(event.target.value || undefined)}>
      {all && <option value="">{all}</option>}
      {options.map((option) => (
        <option key={option} value={option}>
          {option}
        </option>
      ))}
    </select>
  );
}

/**
 * Chooses one node or all of them. `former` are the names of nodes that were removed.
 * @param {{health?: any, former?: string[], value?: string, onChange: (name?: string) => void}} props
 */
export const NodeSelect = ({ health, former = [], ...props }) => (
  <Select
    label="Node"
    all="All nodes"
    options={[...(health?.nodes.toSorted(byName).map((node) => node.name) ?? []), ...former]}
    {...props}
  />
);

/** A box for a text by which a list is filtered. */
export const Search = ({ label, value, onChange }) => (
  <input
    type="search"
    aria-label={label}
    placeholder={label}
    value={value}
    onInput={(event) => onChange(event.target.value)}
  />
);

/**
 * A field of a form, with its label.
 * @param {{label: string, value: string, onChange: (value: string) => void, example?: string, required?: boolean, focused?: boolean}} props
 */
export function TextField({ label, value, onChange, example, required, focused }) {
  const input = useRef();
  useEffect(() => {
    if (focused) input.current.focus();
  }, []);
  return (
    <label class="grow">
      {label}
      <input
        ref={input}
        {...{ value, required }}
        placeholder={example}
        spellcheck={false}
        autocapitalize="off"
        onInput={(event) => onChange(event.target.value)}
      />
    </label>
  );
}

/** Holds a live list still, so that it can be read. */
export const Pause = ({ paused, onChange }) => (
  <button onClick={() => onChange(!paused)}>{paused ? "Resume" : "Pause"}</button>
);

/** A text with a button that copies it. */
export function Copyable({ text }) {
  const [copied, setCopied] = useState();
  const code = useRef();
  const id = useId();
  function copy() {
    // `navigator.clipboard` does not exist on pages without TLS.
    getSelection().selectAllChildren(code.current);
    if (document.execCommand("copy")) setCopied(text);
  }
  return (
    <div class="copyable">
      <code id={id} ref={code}>
        {text}
      </code>
      <button type="button" aria-describedby={id} onClick={copy}>
        {copied === text ? "Copied" : "Copy"}
      </button>
    </div>
  );
}

/** Shows a long list a page at a time. Its child is a function of the page's items and the index of the first. */
export function Paged({ items, size = 25, children }) {
  const [wanted, setPage] = useState(0);
  const last = Math.max(0, Math.ceil(items.length / size) - 1);
  const page = Math.min(wanted, last);
  const [start, end] = [page * size, Math.min(items.length, (page + 1) * size)];
  return (
    <>
      {children(items.slice(start, end), start)}
      {last > 0 && (
        <div class="row end">
          <span class="muted">
            {number(start + 1)}–{number(end)} of {number(items.length)}
          </span>
          <button disabled={page === 0} onClick={() => setPage(page - 1)}>
            Previous
          </button>
          <button disabled={page === last} onClick={() => setPage(page + 1)}>
            Next
          </button>
        </div>
      )}
    </>
  );
}

/**
 * A table with pages. A column is `{title, cell(row), kind}`; the kinds are "number", "text" (which wraps, and
 * takes the free width), "brief" (an element that wraps early) and "actions". A live table with buttons needs `rowKey`, so
 * that the focus stays with its row.
 * @param {{label: string, columns: any[], rows: any[], rowKey?: (row: any) => unknown, size?: number, empty?: string}} props
 */
export function Table({ label, columns, rows, rowKey, size, empty }) {
  if (!rows.length) return <Empty>{empty}</Empty>;
  const shown = columns.filter(Boolean);
  return (
    <Paged items={rows} size={size}>
      {(page) => (
        <div class="scroll" role="group" aria-label={label} tabIndex={0}>
          <table>
            <thead>
              <tr>
                {shown.map(({ title, kind }) => (
                  <th class={kind}>
                    <span>{title}</span>
                  </th>
                ))}
              </tr>
            </thead>
            <tbody>
              {page.map((row) => (
                <tr key={rowKey?.(row)}>
                  {shown.map(({ title, cell, kind }) => (
                    <td class={kind} data-title={title}>
                      {cell(row)}
                    </td>
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
    </Paged>
  );
}

/** The class that sets `--hue` to one of the colours for series of data. */
export const hue = (index) => `hue-${index % 6}`;

/** A bar of parts `{share, tone}`, where `tone` is a class such as `hue(0)`. Its figures must be beside it as text. */
export const Bar = ({ parts }) => (
  <span class="bar">
    {parts.map(({ share, tone }) => (
      <span class={tone} style={{ width: `${100 * share || 0}%` }} />
    ))}
  </span>
);
