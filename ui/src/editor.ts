// The PromQL editor, with syntax highlighting, completion from stored data, and the server's parse errors
// shown inline.

import {
  autocompletion,
  closeBrackets,
  closeBracketsKeymap,
  completionKeymap,
} from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap, insertNewlineAndIndent } from "@codemirror/commands";
import { bracketMatching, HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { type Diagnostic, linter } from "@codemirror/lint";
import { EditorState, Prec } from "@codemirror/state";
import { EditorView, keymap, placeholder } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import type { PrometheusClient } from "@prometheus-io/codemirror-promql/dist/esm/client/prometheus";

import { call, ApiError } from "./api";
import { h } from "./dom";
import { promql } from "./promql-language";
import { quote } from "./promql-string";
import { tenant, token } from "./settings";

export interface Editor {
  element: HTMLElement;
  text(): string;
  /** Replaces the whole text and focuses the editor. The user can undo the change. */
  replace(text: string): void;
  /** Inserts text at the cursor and focuses the editor. */
  insert(text: string): void;
  focus(): void;
  destroy(): void;
}

/** Returns the completion client. It lists names and values from the last 12 hours and caches them. */
function client(): PrometheusClient {
  const since = (): Record<string, string> => ({ start: String(Math.floor(Date.now() / 1000) - 12 * 3600) });
  const cache = new Map<string, { at: number; result: Promise<unknown> }>();
  const cachedCall = <T>(route: string, params: Record<string, string>, fallback: T): Promise<T> => {
    const key = JSON.stringify([token.value, tenant.value, route, params["match[]"]]);
    const cached = cache.get(key);
    if (cached && Date.now() - cached.at < 300_000) return cached.result as Promise<T>;
    const result = call<T>(route, params)
      .then(({ data }) => data)
      .catch(() => fallback);
    cache.set(key, { at: Date.now(), result });
    return result;
  };
  const scope = (metric?: string): Record<string, string> =>
    metric ? { ...since(), "match[]": `{__name__=${quote(metric)}}` } : since();
  return {
    labelNames: (metric) => cachedCall<string[]>("labels", scope(metric), []),
    labelValues: (label, metric) =>
      cachedCall<string[]>(
        `label/${encodeURIComponent(label)}/values`,
        { ...scope(metric), limit: "10000" },
        [],
      ),
    metricNames: () => cachedCall<string[]>("label/__name__/values", since(), []),
    metricMetadata: () => cachedCall("metadata", {}, {}),
    series: async () => [],
    flags: () => cachedCall("status/flags", {}, {}),
  };
}

const shared = client();

/** Converts a 1-based line and byte column to an offset in `text`. */
function offsetOf(text: string, line: number, column: number): number {
  const lines = text.split("\n");
  const before = lines.slice(0, line - 1).reduce((sum, one) => sum + one.length + 1, 0);
  const bytes = new TextEncoder().encode(lines[line - 1] ?? "").slice(0, column - 1);
  return Math.min(before + new TextDecoder().decode(bytes).length, text.length);
}

async function lint(view: EditorView): Promise<Diagnostic[]> {
  const text = view.state.doc.toString();
  if (text.trim() === "") return [];
  try {
    await call("parse_query", { query: text }, undefined, "POST");
    return [];
  } catch (error) {
    const match = error instanceof ApiError ? /(\d+):(\d+): parse error: (.*)/s.exec(error.message) : null;
    if (!match) return [];
    const from = offsetOf(text, Number(match[1]), Number(match[2]));
    const word = /^[\p{L}\w:.]+|^./su.exec(text.slice(from));
    // For an error at the end of the text, underline the last character.
    const [begin, end] = word ? [from, from + word[0].length] : [Math.max(0, text.length - 1), text.length];
    return [{ from: begin, to: end, severity: "error", message: match[3]! }];
  }
}

const highlightStyle = HighlightStyle.define([
  { tag: tags.name, color: "var(--text)" },
  { tag: tags.number, color: "var(--code-number)" },
  { tag: tags.string, color: "var(--code-string)" },
  { tag: tags.keyword, color: "var(--code-word)", fontWeight: "600" },
  { tag: tags.function(tags.variableName), color: "var(--code-word)" },
  { tag: tags.labelName, color: "var(--accent)" },
  { tag: tags.operator, color: "var(--soft)" },
  { tag: tags.modifier, color: "var(--code-word)", fontWeight: "600" },
  { tag: tags.comment, color: "var(--soft)", fontStyle: "italic" },
  { tag: tags.invalid, color: "var(--bad)" },
]);

const editorTheme = EditorView.theme({
  "&": { background: "var(--card)", border: "1px solid var(--line)", borderRadius: "5px", fontSize: "13px" },
  "&.cm-focused": { outline: "none", borderColor: "var(--accent)" },
  ".cm-scroller": { fontFamily: "var(--mono)", lineHeight: "1.5" },
  ".cm-content": { padding: "5px 0", caretColor: "var(--text)" },
  ".cm-line": { padding: "0 8px" },
  ".cm-placeholder": { color: "var(--soft)" },
  ".cm-tooltip": {
    background: "var(--card)",
    color: "var(--text)",
    border: "1px solid var(--line)",
    borderRadius: "5px",
    boxShadow: "0 4px 16px #0003",
  },
  ".cm-tooltip.cm-tooltip-autocomplete > ul": { fontFamily: "var(--mono)", maxHeight: "18em" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li": { padding: "2px 8px" },
  ".cm-tooltip-autocomplete ul li[aria-selected]": { background: "var(--accent-soft)", color: "var(--text)" },
  ".cm-completionMatchedText": { textDecoration: "none", fontWeight: "700", color: "var(--accent)" },
  ".cm-completionDetail": { color: "var(--soft)", marginLeft: "1em" },
  ".cm-completionIcon": { display: "none" },
  ".cm-completionInfo": { maxWidth: "32em", padding: "4px 8px" },
  ".cm-diagnostic": { padding: "4px 8px" },
  ".cm-diagnostic-error": { borderLeft: "3px solid var(--bad)" },
  // The default underline is a data: URL image, which the Content-Security-Policy forbids.
  ".cm-lintRange-error": {
    backgroundImage: "none",
    textDecoration: "underline wavy var(--bad) 1px",
    textUnderlineOffset: "3px",
  },
  "&.cm-focused .cm-matchingBracket": { background: "var(--accent-soft)" },
});

export function editor(text: string, run: () => void, changed: () => void): Editor {
  const element = h("div", { class: "editor" });
  // In a shadow root, CodeMirror uses constructed style sheets instead of forbidden inline styles.
  const root = element.attachShadow({ mode: "open" });
  const enter = { key: "Enter", run: () => (run(), true), shift: insertNewlineAndIndent };
  const view = new EditorView({
    root,
    parent: root,
    state: EditorState.create({
      doc: text,
      extensions: [
        history(),
        closeBrackets(),
        bracketMatching(),
        autocompletion({ icons: false }),
        // While the completion list is open, it handles Enter first.
        Prec.high(keymap.of(completionKeymap)),
        keymap.of([
          enter,
          { key: "Mod-Enter", run: () => (run(), true) },
          ...closeBracketsKeymap,
          ...defaultKeymap,
          ...historyKeymap,
        ]),
        promql(shared),
        linter(lint, { delay: 300 }),
        syntaxHighlighting(highlightStyle),
        editorTheme,
        placeholder("Enter an expression, such as sum by (cluster) (up), and press Enter"),
        EditorView.lineWrapping,
        EditorView.contentAttributes.of({ "aria-label": "Expression" }),
        EditorView.updateListener.of((update) => update.docChanged && changed()),
      ],
    }),
  });
  return {
    element,
    text: () => view.state.doc.toString(),
    replace: (text) => {
      const changes = view.state.changes({ from: 0, to: view.state.doc.length, insert: text });
      view.dispatch({ changes, selection: { anchor: changes.newLength } });
      view.focus();
    },
    insert: (text) => {
      view.dispatch(view.state.replaceSelection(text));
      view.focus();
    },
    focus: () => view.focus(),
    destroy: () => view.destroy(),
  };
}
