#!/bin/sh
# Checks the formatting and types of the UI sources, runs their unit tests, and checks that ui/dist
# is up to date and within its size limit.
# Run `make ui` to rebuild ui/dist.
set -eu
cd "$(dirname "$0")"
fresh=$(mktemp -d)
trap 'rm -rf "$fresh"' EXIT
npm ci --silent
npm run --silent check
npm run --silent test
OUT=$fresh npm run --silent build
for file in app.js app.css licenses.txt; do
    cmp "$fresh/$file" "dist/$file" || {
        echo "ui/dist/$file is out of date: run make ui" >&2
        exit 1
    }
done
size=$(gzip -9c dist/app.js | wc -c)
echo "ui/dist/app.js: $size bytes compressed"
[ "$size" -le 250000 ] || { echo "ui/dist/app.js exceeds the limit of 250,000 compressed bytes" >&2; exit 1; }
