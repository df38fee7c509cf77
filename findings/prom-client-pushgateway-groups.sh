#!/usr/bin/env bash
# prom-client 15.1.3 (npm), pushing to Pushgateway v1.11.5 (github.com/prometheus/pushgateway).
#
# Expected: Metrics are stored under the given job and grouping labels, or the push fails.
#
# Observed: The job "backup/db/main" is stored as the job "backup" with the label db="main", so two
# jobs can overwrite each other. With one slash, the push fails. The client percent-encodes slashes,
# but the gateway decodes them before it splits the path. It requires base64 for such values, which
# the client never uses. A push with an empty grouping value reports success but stores nothing,
# because the client does not follow the gateway's redirect.
set -euo pipefail
dir=$(mktemp -d)
gateway=
trap 'if [ -n "$gateway" ]; then kill "$gateway"; fi; rm -rf "$dir"' EXIT
GOBIN="$dir" CGO_ENABLED=0 go install github.com/prometheus/pushgateway@v1.11.5 2> /dev/null
cd "$dir"
npm install --silent --no-audit --no-fund prom-client@15.1.3 > /dev/null
port=$(node -e 'const s = require("net").createServer().listen(0, "127.0.0.1", () => { console.log(s.address().port); s.close(); })')
./pushgateway --web.listen-address="127.0.0.1:$port" 2> /dev/null &
gateway=$!
cat > push.cjs <<'JS'
const { Pushgateway, Registry, Gauge } = require("prom-client");
const url = `http://127.0.0.1:${process.argv[2]}`;
const registry = new Registry();
new Gauge({ name: "size", help: "Size.", registers: [registry] }).set(1);
const gateway = new Pushgateway(url, {}, registry);
const kept = async () => {
  const page = await (await fetch(`${url}/metrics`)).text();
  return page.split("\n").filter((line) => line.startsWith("size")).join(" ") || "nothing";
};
(async () => {
  while (!(await fetch(`${url}/-/ready`).catch(() => null))?.ok) await new Promise((done) => setTimeout(done, 100));
  for (const group of [
    { jobName: "backup/db" },
    { jobName: "backup", groupings: { db: "", zone: "a" } },
    { jobName: "backup/db/main" },
  ]) {
    const outcome = await gateway.push(group).then(() => "success", (error) => error.message.trim());
    console.log(`${JSON.stringify(group)}: ${outcome}; kept: ${await kept()}`);
  }
})();
JS
node push.cjs "$port" | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
{"jobName":"backup/db"}: push failed with status 400, odd number of components in label string "/db"; kept: nothing
{"jobName":"backup","groupings":{"db":"","zone":"a"}}: success; kept: nothing
{"jobName":"backup/db/main"}: success; kept: size{db="main",instance="",job="backup"} 1
SEEN
