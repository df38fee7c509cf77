#!/usr/bin/env bash
# github.com/prometheus/common v0.72.1 (Prometheus 3.16) and v0.74.0 (Prometheus 3.17.0-rc.0).
#
# Expected: A scraper that allows UTF-8 names in its preferred formats receives the same names from
# both versions. /federate selects its format with expfmt.NegotiateAccept, and offers neither
# OpenMetrics nor the text format 1.0.0.
#
# Observed: Both versions select the text format 0.0.4, for which a Prometheus scraper sends no
# escaping parameter. v0.72.1 takes the parameter from the other formats and keeps `a.b`. v0.74.0
# selects underscores, so the federated series is renamed to `a_b`.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOFLAGS=-mod=mod GOTOOLCHAIN=go1.27.2 CGO_ENABLED=0
go mod init finding 2> /dev/null

cat > main.go <<'GO'
package main

import (
	"fmt"
	"net/http"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

func main() {
	accept := "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6," +
		"text/plain;version=1.0.0;escaping=allow-utf-8;q=0.4,text/plain;version=0.0.4;q=0.3"
	format := expfmt.NegotiateAccept(http.Header{"Accept": {accept}}, expfmt.NewFormat(expfmt.TypeTextPlain))
	fmt.Println(model.EscapeName("a.b", format.ToEscapingScheme()), format)
}
GO
for version in v0.72.1 v0.74.0; do
  go get "github.com/prometheus/common/expfmt@$version" 2> /dev/null
  echo "$version $(go run .)"
done | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
v0.72.1 a.b text/plain; version=0.0.4; charset=utf-8; escaping=allow-utf-8
v0.74.0 a_b text/plain; version=0.0.4; charset=utf-8; escaping=underscores
SEEN
