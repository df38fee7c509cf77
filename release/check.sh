#!/usr/bin/env bash
# Verifies the artifacts in target/artifacts. Runs the image of each architecture with runc, writes a
# sample and queries it. arm64 runs under QEMU. Needs root or sudo, but no container engine.
cd "$(dirname "$0")/.." || exit
source release/common.sh

require curl docker-compose file helm jq qemu-aarch64-static runc skopeo syft systemd-analyze umoci
require {aarch64,x86_64}-linux-gnu-{addr2line,nm,readelf}
work=$(mktemp -d)
container=varve-check-$$
clean_up() {
  local status=$?
  if ((status != 0)) && [[ -f $work/log ]]; then cat "$work/log"; fi
  as_root runc delete --force "$container" &>/dev/null || true
  as_root rm -rf "$work"
}
trap clean_up EXIT

check_archive() { # DIRECTORY
  local dir=$1 file
  file "$dir/varve" | grep -E 'static(ally|-pie) linked' >/dev/null || fail "varve is not static"
  for file in LICENSE licenses/crates.txt completions/{varve.bash,_varve,varve.fish}; do
    [[ -s $dir/$file ]] || fail "$file is missing from the archive, or empty"
  done
}

check_debug_file() { # ARCH DIRECTORY
  local arch=$1 program=$2/varve debug sections address location
  debug=$(debug_name "$arch")
  grep -qF "  $debug" "$artifacts/SHA256SUMS" || fail "SHA256SUMS does not list $debug"
  sections=$(binutils "$arch" readelf --section-headers --wide "$program")
  [[ $sections != *.debug_line* ]] || fail "the $arch binary contains line tables"
  address=$(binutils "$arch" nm --demangle "$program" |
    awk '$2 ~ /[tT]/ && $3 ~ /^varve::/ && !found++ { print $1 }')
  [[ -n $address ]] || fail "the $arch binary has no symbol names"

  # addr2line reads the debug file only if its name and checksum match the link in the binary.
  ln -s "$artifacts/$debug" "$2"
  location=$(binutils "$arch" addr2line --exe "$program" "$address")
  [[ $location == *.rs:[1-9]* ]] || fail "$debug has no line number for address $address: $location"
}

check_sbom() { # FILE
  local packages ecosystem
  packages=$(SYFT_CHECK_FOR_APP_UPDATE=false syft convert --quiet "$1" --output purls)
  for ecosystem in cargo npm deb; do
    [[ $packages == *"pkg:$ecosystem/"* ]] || fail "$1 lists no $ecosystem package"
  done
}

check_deployment_files() { # DIRECTORY
  local dir=$1 messages path
  [[ $("$dir/varve" --version) == "varve $version" ]] || fail "the binary is not version $version"
  "$dir/varve" config check --config-file "$dir/deploy/systemd/varve.yml" >/dev/null

  sed "s|/usr/local/bin/varve|$dir/varve|" "$dir/deploy/systemd/varve.service" >"$work/varve.service"
  # An unknown directive causes only a warning.
  messages=$(systemd-analyze verify "$work/varve.service" 2>&1) || fail "$messages"
  [[ $messages != *varve.service* ]] || fail "$messages"

  docker-compose --file "$dir/deploy/compose/compose.yaml" config --format json |
    jq --raw-output '.services[].volumes[]? | select(.type == "bind").source' |
    while read -r path; do [[ -e $path ]] || fail "compose.yaml mounts a missing file: $path"; done

  helm template "$chart_archive" --set replicas=1 |
    grep -F "${IMAGE_REPOSITORY:-varve}:$version" >/dev/null || fail "the chart uses another image"
}

request() { curl --silent --show-error --fail --noproxy '*' --max-time 30 "$@"; }

write_and_query() { # URL
  local deadline=$((SECONDS + 120)) value
  until request "$1/-/ready" &>/dev/null &&
    request "$1/metrics/job/release" --data-binary $'release_check 42\n' &>/dev/null; do
    [[ -n $(jobs -r) ]] || fail "the container exited"
    ((SECONDS < deadline)) || fail "the container accepted no write within two minutes"
    sleep 1
  done
  value=$(request "$1/api/v1/query?query=release_check" | jq --raw-output '.data.result[0].value[1]')
  [[ $value == 42 ]] || fail "the query returned $value instead of 42"
  request "$1/" >/dev/null
}

check_image() { # ARCH DIRECTORY
  local arch=$1 dir=$2 bundle=$work/bundle-$1 address config
  skopeo --override-arch "$arch" copy --quiet "oci-archive:$image_archive" "oci:$work/oci:$arch"
  as_root umoci unpack --image "$work/oci:$arch" "$bundle"
  as_root cmp "$bundle/rootfs/usr/local/bin/varve" "$dir/varve"

  address=127.0.0.1:$(python3 -c \
    'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
  config=$(as_root cat "$bundle/config.json" | jq --arg address "$address" '
    .process.terminal = false
    | .process.args += ["run", "--http-listen", $address]
    | .linux.namespaces -= [{type: "network"}]')
  if [[ $arch == arm64 ]]; then
    as_root cp "$(command -v qemu-aarch64-static)" "$bundle/rootfs/qemu"
    config=$(jq '.process.args[:1] = ["/qemu", "/usr/local/bin/varve"]' <<<"$config")
  fi
  as_root tee "$bundle/config.json" <<<"$config" >/dev/null

  as_root timeout --kill-after 5 300 runc run --bundle "$bundle" "$container" &>"$work/log" &
  write_and_query "http://$address"
  as_root runc kill "$container" TERM
  wait $! || fail "the container did not shut down cleanly"
  rm "$work/log"
}

(cd "$artifacts" && sha256sum --check --strict SHA256SUMS)
for arch in "${architectures[@]}"; do
  name=$(archive_name "$arch")
  tar --extract --file "$artifacts/$name.tar.gz" --directory "$work"
  check_archive "$work/$name"
  check_debug_file "$arch" "$work/$name"
  check_sbom "$artifacts/$name.cdx.json"
  check_image "$arch" "$work/$name"
  echo "$arch archive, debug file, SBOM and image: OK"
done
check_deployment_files "$work/$(archive_name amd64)"
echo "systemd unit, Compose file and chart: OK"
