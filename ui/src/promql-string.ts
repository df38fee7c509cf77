// Prints label names and values in PromQL.

/** Quotes a string. JSON escapes are valid in PromQL, which also rejects a literal U+FFFD. */
export const quote = (text: string): string => JSON.stringify(text).replaceAll("\ufffd", "\\ufffd");
