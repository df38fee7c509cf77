#!/usr/bin/env bash
# Packages the binaries from compile.sh, and replaces target/artifacts with the release artifacts.
# docs/development/releases.md lists the artifacts.
cd "$(dirname "$0")/.." || exit
source release/common.sh

require buildah helm python3
umask 022
work=$(mktemp -d)
trap 'as_root rm -rf "$work"' EXIT
commit_time=$(git log -1 --format=%ct)

# Runs Buildah with temporary storage, which needs no overlay file system. Root is required to give
# the data directory another owner.
builder() { as_root buildah --root "$work/images" --runroot "$work/run" --storage-driver vfs "$@"; }

assemble_directory() { # ARCH DIRECTORY
  local arch=$1 dir=$2
  mkdir -p "$dir"/{completions,licenses}
  install -m 755 "$(binary "$arch")" "$dir/varve"
  git ls-files -z .dockerignore CHANGELOG.md LICENSE RELEASE.md SECURITY.md charts deploy docs |
    xargs -0 cp --parents --no-preserve=mode --target-directory "$dir"
  cp release/archive/README.md "$dir"

  "$(binary amd64)" completions bash >"$dir/completions/varve.bash"
  "$(binary amd64)" completions zsh >"$dir/completions/_varve"
  "$(binary amd64)" completions fish >"$dir/completions/varve.fish"

  python3 release/inventory.py "$version" "$(rust_target "$arch")" \
    "$dir/licenses" "$artifacts/$(archive_name "$arch").cdx.json"

  # The bundle in /etc/ssl can include private authorities of this machine.
  awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$dir/deploy/ca-certificates.crt"
  { cat release/archive/build-stage && echo && sed -n '/^FROM scratch$/,$p' Containerfile; } \
    >"$dir/Containerfile"
}

rm -rf "$artifacts"
mkdir -p "$artifacts"
builder manifest create varve >/dev/null
for arch in "${architectures[@]}"; do
  name=$(archive_name "$arch")
  assemble_directory "$arch" "$work/$name"
  tar --create --gzip --file "$artifacts/$name.tar.gz" --directory "$work" \
    --sort=name --mtime="@$commit_time" --owner=0 --group=0 --numeric-owner "$name"
  install -m 644 "$(debug_file "$arch")" "$artifacts"
  builder build --quiet --isolation chroot --platform "linux/$arch" --manifest varve \
    --timestamp "$commit_time" \
    --label "org.opencontainers.image.version=$version" \
    --label "org.opencontainers.image.revision=$(git rev-parse HEAD)" \
    ${SOURCE_URL:+--label "org.opencontainers.image.source=$SOURCE_URL"} \
    "$work/$name" >/dev/null
done
builder manifest push --quiet --all --format oci varve "oci-archive:$image_archive:$version"
as_root chown --reference "$artifacts" "$image_archive"

chart=$work/$(archive_name amd64)/charts/varve
cp LICENSE "$chart"
if [[ -n ${IMAGE_REPOSITORY:-} ]]; then
  sed -i -e '/^  # There is no published image/d' \
    -e "s|^  registry: .*|  registry: ${IMAGE_REPOSITORY%%/*}|" \
    -e "s|^  repository: .*|  repository: ${IMAGE_REPOSITORY#*/}|" "$chart/values.yaml"
fi
helm package "$chart" --destination "$artifacts" >/dev/null

cd "$artifacts" || exit
sha256sum varve-* | tee SHA256SUMS
