// Highlighting and completion for the PromQL of Prometheus 3.17. The newest release of codemirror-promql
// implements 3.14, so this module adds the later syntax.

import type { Completion, CompletionContext, CompletionResult } from "@codemirror/autocomplete";
import { Language, LanguageSupport } from "@codemirror/language";
import { type Input, Parser, type PartialParse } from "@lezer/common";
import { styleTags, tags } from "@lezer/highlight";
import { LanguageType, newCompleteStrategy, promQLLanguage } from "@prometheus-io/codemirror-promql";
import type { PrometheusClient } from "@prometheus-io/codemirror-promql/dist/esm/client/prometheus";

import { quote } from "./promql-string";

const STRING_OR_COMMENT = /"(?:\\.|[^"\\\n])*"?|'(?:\\.|[^'\\\n])*'?|`[^`]*`?|#.*/u;
const NUMBER = /\d[\w.]*/u;
const NAME = /[\p{L}_][\p{L}\w.:]*/u;
const TOKEN = new RegExp(`${STRING_OR_COMMENT.source}|(${NUMBER.source})|(${NAME.source})`, "gu");

/** For each case-insensitive keyword, a word that the grammar accepts in the same positions. */
const KEYWORD_SUBSTITUTES = new Map([
  ["bitand", "unless"],
  ["bitor", "atan2"],
  ["bitxor", "unless"],
  ...["step", "range", "min_of", "max_of"].map((word) => [word, word] as const),
]);

/** Additional completions, by the label of a completion that is valid in the same positions. */
const EXTRA_COMPLETIONS = new Map<string, Completion[]>([
  ["atan2", [{ label: "bitand" }, { label: "bitor" }, { label: "bitxor" }]],
  [
    "increase",
    [{ label: "integral", type: "function", detail: "function", info: "Area under each series in a range" }],
  ],
]);

/** Replaces newer tokens with older tokens of the same kind and length, so that all offsets stay valid. */
function toOlderSyntax(query: string): string {
  return query.replace(TOKEN, (token: string, number?: string, name?: string) => {
    if (number)
      return /^0x[\da-f_]+$/i.test(number) ? "0".repeat(number.length) : number.replace(/\.(?!\d)/, "0");
    if (!name) return token;
    if (name === "integral") return "increase";
    // No keyword contains a Z.
    return KEYWORD_SUBSTITUTES.get(name.toLowerCase()) ?? name.replace(/[^\w:]/g, "Z");
  });
}

const base = promQLLanguage(LanguageType.PromQL).configure({
  props: [
    styleTags({
      "FunctionIdentifier!": tags.function(tags.variableName),
      CountValues: tags.operatorKeyword,
      "Fill FillLeft FillRight": tags.modifier,
      "TrimUpper TrimLower": tags.operator,
    }),
  ],
});

/** Parses the whole query after each edit, because an edit can change the substitution of any later token. */
class SubstitutingParser extends Parser {
  createParse(input: Input): PartialParse {
    return base.parser.startParse(toOlderSyntax(input.read(0, input.length)));
  }
}

function extendCompletion(option: Completion): Completion[] {
  const isLabelValue = option.type === "text";
  const isStoredName = option.type === "constant";
  if (isLabelValue) return [{ ...option, apply: quote(option.label).slice(1, -1) }];
  return isStoredName ? [option] : [option, ...(EXTRA_COMPLETIONS.get(option.label) ?? [])];
}

/** Returns the editor extension. It completes the names and values that `client` lists. */
export function promql(client: PrometheusClient): LanguageSupport {
  const strategy = newCompleteStrategy({ remote: client });
  const autocomplete = async (context: CompletionContext): Promise<CompletionResult | null> => {
    const result = await strategy.promQL(context);
    if (!result) return null;
    const validFor = result.validFor && /^[\p{L}\w.:]+$/u;
    return { ...result, options: result.options.flatMap(extendCompletion), validFor };
  };
  return new LanguageSupport(
    new Language(base.data, new SubstitutingParser()),
    base.data.of({ autocomplete }),
  );
}
