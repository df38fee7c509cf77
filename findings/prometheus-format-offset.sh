#!/usr/bin/env bash
# Prometheus 3.16.0 (Go module github.com/prometheus/prometheus v0.316.0).
#
# Expected: /api/v1/format_query and `promtool promql format` preserve the meaning of a query.
#
# Observed: `foo offset +(5m) + 1`, which adds 1 to foo, loses the sign before the parenthesis. The
# output parses as foo with an offset of 5m + 1, without the addition. With `@` in the query, the
# output does not parse at all.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOFLAGS=-mod=mod
go mod init finding 2> /dev/null
go get github.com/prometheus/prometheus/promql/parser@v0.316.0 2> /dev/null

cat > main.go <<'GO'
package main

import (
	"fmt"

	"github.com/prometheus/prometheus/promql/parser"
)

func main() {
	language := parser.NewParser(parser.Options{})
	for _, text := range []string{"foo offset +(5m) + 1", "foo offset (5m) @ 0 / bar"} {
		expr, err := language.ParseExpr(text)
		if err != nil {
			panic(err)
		}
		neat := expr.Pretty(0)
		fmt.Printf("%s, %T, is written %s, ", text, expr, neat)
		if again, err := language.ParseExpr(neat); err != nil {
			fmt.Println("which is refused")
		} else {
			fmt.Printf("%T\n", again)
		}
	}
}
GO
go run . | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
foo offset +(5m) + 1, *parser.BinaryExpr, is written foo offset (5m) + 1, *parser.VectorSelector
foo offset (5m) @ 0 / bar, *parser.BinaryExpr, is written foo @ 0.000 offset (5m) / bar, which is refused
SEEN
