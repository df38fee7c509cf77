#!/bin/sh
# Installs every part from outside that the test suite runs against: Prometheus
# and its node exporter and Chromium (apt), moto, pyarrow, DuckDB and OpenTelemetry's
# SDK (pip), azurite and Playwright, which drives Chromium (npm), and Prometheus 3, Thanos
# and OpenTelemetry's Collector (built with Go, as their projects publish no packages).
# Quick when all are there; safe to repeat. Leaves no service running.
#
# Those of npm and Go go to $VARVE_TOOLS (default ~/.cache/varve-tools), where the
# tests look for them.
set -eu

tools=${VARVE_TOOLS:-$HOME/.cache/varve-tools}
sudo=
[ "$(id -u)" -eq 0 ] || sudo=sudo

have() { command -v "$1" >/dev/null 2>&1; }

# --- apt -------------------------------------------------------------------
missing=
have prometheus || missing="$missing prometheus"
have prometheus-node-exporter || missing="$missing prometheus-node-exporter"
have prometheus-alertmanager || missing="$missing prometheus-alertmanager"
have chromium || missing="$missing chromium"
have curl || missing="$missing curl"
have faketime || missing="$missing faketime"
have python3 || missing="$missing python3"
if ! python3 -m pip --version >/dev/null 2>&1; then missing="$missing python3-pip"; fi
# A node that is there without npm comes from elsewhere; Debian's would clash.
have node || missing="$missing nodejs"
have npm || missing="$missing npm"
if [ -n "$missing" ]; then
    # Debian's packages start their services on installation. A policy-rc.d
    # that says 101 (action forbidden) prevents it, and is taken away after.
    policy=/usr/sbin/policy-rc.d
    placed=
    if [ ! -e "$policy" ]; then
        printf '#!/bin/sh\nexit 101\n' | $sudo tee "$policy" >/dev/null
        $sudo chmod 755 "$policy"
        placed=1
    fi
    trap '[ -z "$placed" ] || $sudo rm -f "$policy"' EXIT
    $sudo apt-get update -q
    # shellcheck disable=SC2086 # one word for each package
    $sudo env DEBIAN_FRONTEND=noninteractive \
        apt-get install -q -y --no-install-recommends $missing
fi

# --- pip -------------------------------------------------------------------
missing=
python3 -c 'import moto.server' 2>/dev/null || missing="$missing moto[server,s3]"
python3 -c 'import pyarrow.parquet' 2>/dev/null || missing="$missing pyarrow"
python3 -c 'import duckdb' 2>/dev/null || missing="$missing duckdb"
python3 -c 'import opentelemetry.exporter.otlp' 2>/dev/null ||
    missing="$missing opentelemetry-exporter-otlp"
python3 -c 'import prometheus_client' 2>/dev/null || missing="$missing prometheus-client"
if [ -n "$missing" ]; then
    # Newer Debian and Ubuntu refuse to install beside their own packages
    # without this flag; older pips do not know it.
    flag=
    if python3 -m pip install --help | grep -q break-system-packages; then
        flag=--break-system-packages
    fi
    # shellcheck disable=SC2086 # one word for each package
    python3 -m pip install --quiet $flag $missing
fi

# --- npm -------------------------------------------------------------------
if ! have azurite-blob && [ ! -x "$tools/node_modules/.bin/azurite-blob" ]; then
    mkdir -p "$tools"
    npm install --silent --no-audit --no-fund --prefix "$tools" azurite
fi
if [ ! -d "$tools/node_modules/playwright-core" ]; then
    mkdir -p "$tools"
    npm install --silent --no-audit --no-fund --prefix "$tools" playwright-core
fi

# --- go --------------------------------------------------------------------
thanos=0.42.4
if have go && [ ! -x "$tools/bin/thanos" ]; then
    # Its module replaces some of what it needs, which counts only where it is the main
    # one: so it is built from a copy.
    source=$(go mod download -json "github.com/thanos-io/thanos@v$thanos" |
        sed -n 's/^.*"Dir": "\(.*\)".*$/\1/p')
    copy=$(mktemp -d)
    cp -R "$source/." "$copy"
    chmod -R u+w "$copy"
    # The tags are those of its own builds.
    (cd "$copy" && CGO_ENABLED=0 go build -p 2 -tags netgo,slicelabels -o "$tools/bin/" ./cmd/thanos)
    rm -rf "$copy"
fi
if have go && [ ! -x "$tools/bin/prometheus-3" ]; then
    # Debian's is of version 2. Most of this one is in the judge, too.
    built=$(mktemp -d)
    GOBIN=$built CGO_ENABLED=0 go install -p 2 -tags remove_all_sd \
        github.com/prometheus/prometheus/cmd/prometheus@v0.316.0
    mv "$built/prometheus" "$tools/bin/prometheus-3"
    rmdir "$built"
fi
if have go; then
    # Quick when nothing has changed.
    (cd "$(dirname "$0")/collector" && CGO_ENABLED=0 go build -p 2 -o "$tools/bin/" .)
fi

# --- say what there is -----------------------------------------------------
echo "prometheus    $(prometheus --version 2>&1 | head -n 1)"
echo "chromium      $(chromium --version 2>/dev/null)"
echo "node exporter $(prometheus-node-exporter --version 2>&1 | head -n 1)"
python3 - <<'PYTHON'
from importlib.metadata import version
for name in ("moto", "pyarrow", "duckdb", "opentelemetry-sdk"):
    print(f"{name:<13} {version(name)}")
PYTHON
if have azurite-blob; then
    echo "azurite       $(command -v azurite-blob)"
else
    echo "azurite       $tools/node_modules/.bin/azurite-blob"
fi
if [ -x "$tools/bin/thanos" ]; then
    echo "thanos        $("$tools/bin/thanos" --version 2>&1 | head -n 1)"
fi
if [ -x "$tools/bin/collector" ]; then
    echo "collector     $("$tools/bin/collector" --version)"
fi
