# Builds and publishes a release when a version tag is pushed. A manual run publishes nothing.
# See docs/development/releases.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency: release-${{ github.ref }}

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/test-environment
      - name: Run CI without skipping a check
        run: sudo --preserve-env env "HOME=$HOME" "PATH=$PATH" VARVE_CI_ALL=1 bash .ci/run

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        if: github.event_name == 'push'
        run: |
          source release/common.sh
          [[ $GITHUB_REF_NAME == "v${version:?}" ]] || fail "the tag must be v$version"
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the tools
        run: |
          rustup toolchain install
          make dist-deps
      - name: Build and verify the artifacts
        run: |
          export IMAGE_REPOSITORY="ghcr.io/${GITHUB_REPOSITORY,,}"
          export SOURCE_URL="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
          make dist-lint dist dist-check
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/artifacts
          if-no-files-found: error

  # Only this job has write access, and it runs no build script of a dependency.
  publish:
    if: github.event_name == 'push'
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: sha256sum --check --strict SHA256SUMS
      - name: Push the image and the chart
        run: |
          version=${GITHUB_REF_NAME#v} repository=ghcr.io/${GITHUB_REPOSITORY,,}
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          skopeo copy --all "oci-archive:varve-$version-image.oci.tar" "docker://$repository:$version"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push "varve-$version.tgz" "oci://$repository/charts"
      - name: Create the release
        run: |
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          flags=(--verify-tag --title "Varve ${GITHUB_REF_NAME#v}" --notes "See the [changelog]($changelog).")
          [[ $GITHUB_REF_NAME != *-* ]] || flags+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" "${flags[@]}" varve-* SHA256SUMS
