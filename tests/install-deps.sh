#!/usr/bin/env bash
# Installs the external programs that the tests use into $VARVE_TOOLS (default
# ~/.cache/varve-tools). crates/testkit/src/dependency/ lists the versions that the tests accept.
#
# Usage: install-deps.sh [GROUP...]
#
#   go        Prometheus 3, Thanos and the OpenTelemetry Collector, which have no suitable package
#   python    moto, pyarrow, DuckDB, the OpenTelemetry SDK and the Prometheus client
#   node      Azurite, the OpenTelemetry SDK, the Prometheus plugin of Perses, and Playwright
#   conda     SeaweedFS, Kubernetes, etcd and Helm
#   debian    Prometheus 2, node_exporter and Alertmanager, unpacked without root. Only the two
#             templates of Alertmanager are installed on the system.
#   chromium  Chromium, the only program that is installed on the system
#   peers     VictoriaMetrics, vmagent and Cortex, which only the long tier uses
#   sloth     Sloth, which generates SLO rules for `make fleet` and for a benchmark
#
# By default, all groups except `peers` and `sloth` are installed, in parallel. A group is skipped
# with a message if its installer is missing.
# A package is installed again only if its pinned version has changed.
# shellcheck disable=SC2329 # The functions are called by name.
set -euo pipefail

tests=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${VARVE_TOOLS:=$HOME/.cache/varve-tools}"/{bin,pins}
tools=$(cd "$VARVE_TOOLS" && pwd)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

have() { command -v "$1" >/dev/null; }

# Ends the current group without an error.
skip() { # REASON
  echo "$group: not fully installed, so some tests will be skipped: $1" >>"$scratch/skipped"
  exit 0
}

# Runs a command as root, or skips the rest of the group if that needs a password.
as_root() { # REASON COMMAND...
  if ((EUID == 0)); then
    "${@:2}"
  else
    sudo --non-interactive true 2>/dev/null || skip "$1"
    sudo "${@:2}"
  fi
}

# Runs a command, unless the same command has already installed PATH in the tools directory.
pinned() { # PATH COMMAND...
  local path=$tools/$1 pin=$tools/pins/${1##*/}
  [[ -e $path && -e $pin && $(<"$pin") == "${*:2}" ]] && return
  echo "Installing $1"
  rm -rf "$pin" "$path"
  "$2" "$path" "${@:3}"
  echo "${*:2}" >"$pin"
}

link() { # DIRECTORY PROGRAM...
  for program in "${@:2}"; do ln -sf "../$1/$program" "$tools/bin/$program"; done
}

go_build() { # OUTPUT MODULE VERSION ARGUMENT...
  go -C "$2" build -p 2 -o "$1" \
    -ldflags "-s -w -X github.com/prometheus/common/version.Version=$3" "${@:4}"
}

# Builds in the module's source directory, because `go install` rejects replace directives.
build_go_module() { # OUTPUT MODULE VERSION ARGUMENT...
  go -C "$scratch" mod download "$2@v$3"
  go_build "$1" "$(go env GOMODCACHE)/$2@v$3" "${@:3}"
}

# All programs use the oracle's toolchain, so that they share compiled packages.
select_go_toolchain() {
  have go || skip "install Go 1.27 or later (https://go.dev/dl)"
  GOTOOLCHAIN=go$(sed -n 's/^go //p' "$tests/oracle/go.mod")
  export GOTOOLCHAIN CGO_ENABLED=0
}

install_go() {
  select_go_toolchain
  # Prometheus has the version of the oracle. Version 3.17.0 of the server is module v0.317.0.
  local version
  version=$(sed -n 's|.*github.com/prometheus/prometheus v0\.3|3.|p' "$tests/oracle/go.mod")
  # The go.mod files pin these two programs, and Go does not rebuild a program that is up to date.
  go_build "$tools/bin/prometheus-3" "$tests/oracle" "$version" -tags remove_all_sd \
    github.com/prometheus/prometheus/cmd/prometheus
  go -C "$tests/collector" build -p 2 -ldflags '-s -w' -o "$tools/bin/collector" .
  # Thanos' releases use the same build tags.
  pinned bin/thanos build_go_module github.com/thanos-io/thanos 0.42.5 \
    -tags netgo,slicelabels ./cmd/thanos
  # Go builds pprof on first use. Do that now, so that no test waits for it.
  GOTOOLCHAIN=local go tool -n pprof >/dev/null
}

install_peers() {
  have go || skip "install Go 1.27 or later (https://go.dev/dl)"
  bash "$tests/../benches/peers.sh" "$tools/bin" victoria-metrics vmagent cortex
}

install_sloth() {
  select_go_toolchain
  local module=github.com/slok/sloth version=0.16.0
  # The generator does not run the Kubernetes client, which compiles faster without optimization.
  pinned bin/sloth build_go_module "$module" "$version" -gcflags 'k8s.io/...=-N -l -dwarf=false' \
    -ldflags "-s -w -X $module/internal/info.Version=v$version" ./cmd/sloth
}

create_venv() { # DIRECTORY PYTHON_VERSION PACKAGE...
  python3 -m venv "$1"
  "$1/bin/python3" -m pip install --quiet --disable-pip-version-check --no-compile "${@:3}"
}

install_python() {
  python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null ||
    skip "install Python 3.15 or later, with the venv module"
  # A virtual environment works only with the version of Python that created it.
  pinned python create_venv "$(python3 --version)" 'moto[server,s3]==5.2.7' pyarrow==27.0.0 \
    duckdb==2.0.1 opentelemetry-exporter-otlp==1.46.2 prometheus-client==0.27.0
}

npm_install() { # DIRECTORY PACKAGE...
  npm install --loglevel=error --no-audit --no-fund --ignore-scripts --save-exact --prefix "$@"
}

# The plugin imports style sheets and thousands of modules. A bundle loads quickly in Node.js.
bundle_perses_plugin() { # DIRECTORY PACKAGE...
  npm_install "$scratch/perses" "${@:2}"
  local modules=$scratch/perses/node_modules
  "$modules/.bin/esbuild" --bundle --platform=node --main-fields=module,main \
    --loader:.css=empty --log-level=error --outfile="$1/plugin.cjs" \
    "$modules/@perses-dev/prometheus-plugin/lib/plugins/index.js"
  cp "$modules/@perses-dev/prometheus-plugin/package.json" "$1"
}

install_node() {
  { have npm && node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)'; } ||
    skip "install Node.js 26 or later, with npm"
  pinned node npm_install azurite@3.38.0 playwright-core@1.66.1 \
    @opentelemetry/api@1.10.0 @opentelemetry/{resources,sdk-metrics}@3.2.0 \
    @opentelemetry/exporter-metrics-otlp-{http,proto}@0.303.0
  pinned perses bundle_perses_plugin @perses-dev/prometheus-plugin@0.58.0 \
    {react,react-dom}@18.3.1 esbuild@0.28.2
}

create_conda_prefix() { # DIRECTORY PACKAGE...
  micromamba create --quiet --yes --channel conda-forge --prefix "$@"
}

install_conda() {
  have micromamba || skip "install micromamba (https://mamba.readthedocs.io)"
  pinned seaweedfs create_conda_prefix seaweedfs=4.18
  link seaweedfs/bin weed
  pinned kubernetes create_conda_prefix kubernetes-{server,client}=1.34.3 kubernetes-helm=4.2.0 \
    etcd=3.4.16
  link kubernetes/bin kube-apiserver etcd helm
}

# Uses private package lists, because only root can update the lists of the system.
unpack_debian_packages() { # DIRECTORY RELEASE PACKAGE...
  mkdir -p "$scratch/apt/partial"
  local apt=(apt-get -qq -o "Dir::State::Lists=$scratch/apt" -o "Dir::Cache=$scratch/apt"
    -o "APT::Sandbox::User=$(id -un)")
  "${apt[@]}" update
  (cd "$scratch" && "${apt[@]}" download "${@:3}")
  for package in "$scratch"/*.deb; do dpkg-deb --extract "$package" "$1"; done
}

install_debian() {
  have apt-get || skip "the packages require Debian or Ubuntu"
  # The release of the distribution determines the versions.
  pinned debian unpack_debian_packages "$(grep '^PRETTY_NAME=' /etc/os-release)" \
    prometheus prometheus-node-exporter prometheus-alertmanager
  link debian/usr/bin prometheus prometheus-node-exporter
  # Alertmanager reads its templates from a fixed path. Installing its package would start a service.
  local templates=/usr/share/prometheus/alertmanager
  [[ -e $templates/default.tmpl ]] ||
    as_root "Alertmanager needs the templates of $tools/debian$templates in $templates" \
      install -D -m 644 -t "$templates" "$tools/debian$templates"/*.tmpl
  link debian/usr/bin prometheus-alertmanager
}

# Chromium needs dozens of shared libraries and data files at fixed paths.
install_chromium() {
  have chromium && return
  have apt-get || skip "install Chromium as \`chromium\` on the PATH"
  local apt=(as_root "run \`sudo apt-get install chromium\`"
    env DEBIAN_FRONTEND=noninteractive apt-get -qq)
  "${apt[@]}" update
  "${apt[@]}" install --yes --no-install-recommends chromium >/dev/null
}

(($#)) || set -- go python node conda debian chromium
pids=()
for group; do
  "install_$group" &
  pids+=($!)
done
status=0
for pid in "${pids[@]}"; do
  wait "$pid" || { echo "failed to install the group $1" >&2 && status=1; }
  shift
done
[[ ! -e $scratch/skipped ]] || cat "$scratch/skipped" >&2
exit "$status"
