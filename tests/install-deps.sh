#!/bin/sh
# Installs the external programs that the tests use:
#   apt   Prometheus, node_exporter, Alertmanager and Chromium
#   pip   moto, pyarrow, DuckDB, the OpenTelemetry SDK and the Prometheus client
#   npm   Azurite, the OpenTelemetry SDK, the Prometheus plugin of Perses, and Playwright
#   conda SeaweedFS, Kubernetes, etcd and Helm, if micromamba is installed
#   Go    Prometheus 3, Thanos and the OpenTelemetry Collector, which have no packages
#
# The script is idempotent, skips installed programs and leaves no service running.
# Programs from npm and Go are installed in $VARVE_TOOLS (default ~/.cache/varve-tools),
# where the tests expect them.
set -eu

tools=${VARVE_TOOLS:-$HOME/.cache/varve-tools}
tests=$(dirname "$0")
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
# Check node and npm separately: Debian's nodejs conflicts with other installations.
have node || missing="$missing nodejs"
have npm || missing="$missing npm"
if [ -n "$missing" ]; then
    # Debian packages start their services on installation. Prevent this with a
    # temporary policy-rc.d that exits with 101 (action forbidden).
    policy=/usr/sbin/policy-rc.d
    created_policy=
    if [ ! -e "$policy" ]; then
        printf '#!/bin/sh\nexit 101\n' | $sudo tee "$policy" >/dev/null
        $sudo chmod 755 "$policy"
        created_policy=1
    fi
    trap '[ -z "$created_policy" ] || $sudo rm -f "$policy"' EXIT
    $sudo apt-get update -q
    # shellcheck disable=SC2086 # Split the list into one argument per package.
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
    # On recent Debian and Ubuntu, pip needs this flag to install into the system
    # environment. Older versions of pip do not support it.
    flag=
    if python3 -m pip install --help | grep -q break-system-packages; then
        flag=--break-system-packages
    fi
    # shellcheck disable=SC2086 # Split the list into one argument per package.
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
if [ ! -d "$tools/node_modules/@opentelemetry/exporter-metrics-otlp-proto" ]; then
    npm install --silent --no-audit --no-fund --save-exact --prefix "$tools" \
        @opentelemetry/api@1.9.1 @opentelemetry/resources@2.12.2 @opentelemetry/sdk-metrics@2.12.2 \
        @opentelemetry/exporter-metrics-otlp-http@0.223.3 \
        @opentelemetry/exporter-metrics-otlp-proto@0.223.3
fi

# --- Perses ----------------------------------------------------------------
perses_plugin=0.53.4
if [ "$(cat "$tools/perses/version" 2>/dev/null)" != "$perses_plugin" ]; then
    # The plugin imports style sheets and thousands of modules. A bundle loads quickly in Node.js.
    packages=$(mktemp -d)
    npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$packages" \
        "@perses-dev/prometheus-plugin@$perses_plugin" react@18.3.1 react-dom@18.3.1 esbuild@0.28.2
    "$packages/node_modules/.bin/esbuild" --bundle --platform=node --main-fields=module,main \
        --loader:.css=empty --log-level=error --outfile="$tools/perses/plugin.cjs" \
        "$packages/node_modules/@perses-dev/prometheus-plugin/lib/plugins/index.js"
    echo "$perses_plugin" >"$tools/perses/version"
    rm -rf "$packages"
fi

# --- conda-forge -----------------------------------------------------------
if ! have weed && [ ! -x "$tools/bin/weed" ] && have micromamba; then
    micromamba create --quiet --yes --prefix "$tools/seaweedfs" --channel conda-forge seaweedfs=4.18
    mkdir -p "$tools/bin"
    ln -sf "$tools/seaweedfs/bin/weed" "$tools/bin/weed"
fi
if have micromamba; then
    [ -x "$tools/kubernetes/bin/kube-apiserver" ] ||
        micromamba create --quiet --yes --prefix "$tools/kubernetes" --channel conda-forge \
            kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16
    mkdir -p "$tools/bin"
    for program in kube-apiserver etcd helm; do
        ln -sf "$tools/kubernetes/bin/$program" "$tools/bin/$program"
    done
fi

# --- go --------------------------------------------------------------------
# All programs use the oracle's toolchain, so that they share compiled packages.
GOTOOLCHAIN=go$(sed -n 's/^go //p' "$tests/oracle/go.mod")
export GOTOOLCHAIN CGO_ENABLED=0
thanos=0.42.5
if have go && [ ! -x "$tools/bin/thanos" ]; then
    # Thanos' go.mod has replace directives, which apply only in the main module.
    # Build from a copy of the source instead of using `go install`.
    source=$(go mod download -json "github.com/thanos-io/thanos@v$thanos" |
        sed -n 's/^.*"Dir": "\(.*\)".*$/\1/p')
    copy=$(mktemp -d)
    cp -R "$source/." "$copy"
    chmod -R u+w "$copy"
    # Use the same build tags as Thanos' releases.
    (cd "$copy" && go build -p 2 -tags netgo,slicelabels -o "$tools/bin/" ./cmd/thanos)
    rm -rf "$copy"
fi
if have go; then
    # Go's build cache makes these builds fast if the source is unchanged.
    # Debian packages Prometheus 2. This build has the version of the oracle.
    go -C "$tests/oracle" build -p 2 -tags remove_all_sd -o "$tools/bin/prometheus-3" \
        github.com/prometheus/prometheus/cmd/prometheus
    go -C "$tests/collector" build -p 2 -o "$tools/bin/" .
    # Go builds pprof on first use. Do that now, so that no test waits for it.
    GOTOOLCHAIN=local go tool -n pprof >/dev/null
fi

# --- installed versions ----------------------------------------------------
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
