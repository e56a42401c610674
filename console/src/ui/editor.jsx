// CodeMirror for statements and documents. It is in a shadow root, where it uses constructed style sheets: in the
// document it would add a style element, which the Content-Security-Policy forbids.

import { acceptCompletion, autocompletion, closeBrackets, closeBracketsKeymap } from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { javascriptLanguage } from "@codemirror/lang-javascript";
import { bracketMatching, HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { EditorView, keymap } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { complete } from "../shell/complete.js";

/**
 * Text that is typed over a selection replaces it here. If the browser did that, it would join the lines with inline
 * styles, which the Content-Security-Policy forbids.
 */
const REPLACE_SELECTION = EditorView.domEventHandlers({
  beforeinput({ inputType, data }, view) {
    const { from, to, empty } = view.state.selection.main;
    if (empty || inputType !== "insertText" || !data) return false;
    const insert = () =>
      view.state.update(view.state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true });
    // A bracket encloses the selection instead.
    const isHandled = view.state.facet(EditorView.inputHandler).some((handle) => handle(view, from, to, data, insert));
    if (!isHandled) view.dispatch(insert());
    return true;
  },
  compositionstart(_event, view) {
    const { from, to } = view.state.selection.main;
    if (view.state.doc.lineAt(from).to < to) view.dispatch(view.state.replaceSelection(""));
  },
});

const BASICS = [
  REPLACE_SELECTION,
  javascriptLanguage.configure({ top: "SingleExpression" }),
  history(),
  closeBrackets(),
  bracketMatching(),
  // Without a completion to accept, Tab leaves the editor.
  keymap.of([{ key: "Tab", run: acceptCompletion }, ...closeBracketsKeymap, ...defaultKeymap, ...historyKeymap]),
  syntaxHighlighting(
    HighlightStyle.define([
      { tag: [tags.string, tags.regexp], color: "var(--green)" },
      { tag: [tags.number, tags.bool, tags.null], color: "var(--blue)" },
      { tag: [tags.function(tags.variableName), tags.function(tags.propertyName)], color: "var(--violet)" },
      { tag: tags.comment, color: "var(--muted)" },
    ]),
  ),
  EditorView.lineWrapping,
  EditorView.theme({
    "&.cm-focused": { outline: "none" },
    ".cm-scroller": { font: "inherit", maxHeight: "55vh" },
    ".cm-content": { padding: "10px 6px", minHeight: "62px", caretColor: "var(--text)" },
    ".cm-tooltip": { background: "var(--surface)", border: "1px solid var(--line)", boxShadow: "var(--shadow)" },
    ".cm-tooltip.cm-tooltip-autocomplete > ul > li": { padding: "4px 10px" },
    ".cm-tooltip-autocomplete ul li[aria-selected]": { background: "var(--blue)", color: "var(--surface)" },
  }),
];

/**
 * Edits the text `value`, at first at the position `cursor`. Ctrl+Enter calls `onSubmit(text)`, or else submits the form
 * around the editor. `names` are the collections and fields to complete.
 */
export function Editor(props) {
  const [host, view, latest] = [useRef(), useRef(), useRef()];
  latest.current = props;
  useLayoutEffect(() => {
    const root = host.current.attachShadow({ mode: "open" });
    function submit({ state }) {
      if (latest.current.onSubmit) latest.current.onSubmit(state.doc.toString());
      else host.current.closest("form").requestSubmit();
      return true;
    }
    const extensions = [
      keymap.of([
        { key: "Ctrl-Enter", run: submit },
        { key: "Meta-Enter", run: submit },
      ]),
      BASICS,
      props.names
        ? autocompletion({ icons: false, override: [(context) => complete(context, latest.current.names)] })
        : [],
      EditorView.contentAttributes.of({ "aria-label": props.label, tabindex: "0" }),
      EditorView.updateListener.of(
        ({ docChanged, state }) => docChanged && latest.current.onChange(state.doc.toString()),
      ),
    ];
    view.current = new EditorView({
      root,
      parent: root,
      doc: props.value,
      selection: { anchor: props.cursor ?? 0 },
      extensions,
    });
    return () => view.current.destroy();
  }, []);
  // A dialog around the editor takes the focus when it opens, which is after the editor is made.
  useEffect(() => {
    if (props.focused) view.current.focus();
  }, []);
  useLayoutEffect(() => {
    const { doc } = view.current.state;
    if (doc.toString() !== props.value)
      view.current.dispatch({ changes: { from: 0, to: doc.length, insert: props.value } });
  }, [props.value]);
  return <div class="editor" ref={host} />;
}
