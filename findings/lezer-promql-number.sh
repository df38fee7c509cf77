#!/usr/bin/env bash
# @prometheus-io/lezer-promql 0.315.0 (npm), the grammar of Prometheus' query editor, compared with
# Prometheus' own parser (version 3.16, Go module v0.316.0).
#
# Expected: The editor's grammar accepts every query that the server accepts.
#
# Observed: The server parses `5.` and `1.e3` as numbers, and `offset` as a metric name. The grammar
# reports all three as syntax errors.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir server editor

cd editor
npm install --silent --no-audit --no-fund --ignore-scripts \
  @prometheus-io/lezer-promql@0.315.0 @lezer/lr@1 @lezer/highlight@1 > /dev/null
cat > check.mjs <<'JS'
import { parser } from "@prometheus-io/lezer-promql";

for (const query of process.argv.slice(2)) {
  let mistake = false;
  parser.parse(query).iterate({ enter: (node) => { mistake ||= node.type.isError; } });
  console.log(`editor: ${query} is ${mistake ? "a mistake" : "fine"}`);
}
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
	for _, query := range os.Args[1:] {
		verdict := "fine"
		if _, err := parser.NewParser(parser.Options{}).ParseExpr(query); err != nil {
			verdict = "a mistake"
		}
		fmt.Printf("server: %s is %s\n", query, verdict)
	}
}
GO
go mod init finding 2> /dev/null
go get github.com/prometheus/prometheus/promql/parser@v0.316.0 2> /dev/null
go build -o check .

cd ..
queries=('5.' '1.e3' 'offset' '5.0')
{ server/check "${queries[@]}"; node editor/check.mjs "${queries[@]}"; } | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
server: 5. is fine
server: 1.e3 is fine
server: offset is fine
server: 5.0 is fine
editor: 5. is a mistake
editor: 1.e3 is a mistake
editor: offset is a mistake
editor: 5.0 is fine
SEEN
