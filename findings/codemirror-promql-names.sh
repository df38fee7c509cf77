#!/usr/bin/env bash
# @prometheus-io/codemirror-promql 0.314.0 (npm), the linter of Prometheus' query editor, compared
# with Prometheus' own parser (version 3.16, Go module v0.316.0).
#
# Expected: A selector can have two matchers on the metric name, as on any other label. For example,
# it can select all node_exporter metrics that are not counters.
#
# Observed: The server accepts the query. The editor reports "metric name must not be set twice",
# which the server returns only if a name also precedes the braces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
query='{__name__=~"node_.+", __name__!~".+_total"}'
mkdir server editor

cd editor
npm install --silent --no-audit --no-fund --ignore-scripts \
  @prometheus-io/codemirror-promql@0.314.0 > /dev/null
cat > check.cjs <<'JS'
const { ensureSyntaxTree } = require("@codemirror/language");
const { EditorState } = require("@codemirror/state");
const { promQLLanguage, LanguageType } = require("@prometheus-io/codemirror-promql");
const { Parser } = require("@prometheus-io/codemirror-promql/dist/cjs/parser");

const [doc] = process.argv.slice(2);
const state = EditorState.create({ doc, extensions: [promQLLanguage(LanguageType.PromQL)] });
// The editor may defer parsing on a busy machine. The next state has the complete syntax tree.
ensureSyntaxTree(state, doc.length, 10_000);
const parser = new Parser(state.update({}).state);
parser.analyze();
console.log("editor:", parser.getDiagnostics().map((d) => d.message).join("; ") || "fine");
JS
cd ../server
export GOFLAGS=-mod=mod
cat > main.go <<'GO'
package main

import (
	"fmt"
	"os"

	"github.com/prometheus/prometheus/promql/parser"
)

func main() {
	_, err := parser.NewParser(parser.Options{}).ParseExpr(os.Args[1])
	fmt.Println("server:", err)
}
GO
go mod init finding 2> /dev/null
go get github.com/prometheus/prometheus/promql/parser@v0.316.0 2> /dev/null
go build -o check .

cd ..
{ server/check "$query"; node editor/check.cjs "$query"; } | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
server: <nil>
editor: metric name must not be set twice: node_.+ or .+_total
SEEN
