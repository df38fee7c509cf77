// Tests the quoting of strings for PromQL.

import assert from "node:assert/strict";
import { test } from "node:test";
import { quote } from "../src/promql-string.ts";

test("a quoted string has no character that PromQL rejects", () => {
  assert.equal(quote('a"\\\n\ufffdé\ufffd'), String.raw`"a\"\\\n\ufffdé\ufffd"`);
});
