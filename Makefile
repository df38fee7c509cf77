# The recipes of the house. CI runs the same ones.
.PHONY: run check fix settings ui parts judge chart kubernetes test stores upgrade storms explore bench clean-data

run: ## every role in one process, on ./varve-data
	cargo run --release

check: ## what CI checks before it tests; edits nothing
	cargo fmt --all --check
	cargo clippy --release --workspace --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" cargo doc --release --workspace --no-deps

fix: ## format, and apply what clippy can
	cargo fmt --all
	cargo clippy --release --workspace --all-targets --fix --allow-dirty

settings: ## write docs/operations/settings.md from the code
	VARVE_BLESS=1 cargo test --release -p varve --test system settings::

ui: ## build the pages in the browser, whose files are committed
	cd ui && npm ci && npm run build

parts: ## the real servers and clients that the tests use
	bash tests/install-parts.sh

judge: ## Prometheus' engine, storage and API, against which answers are held
	CGO_ENABLED=0 go -C tests/oracle build -p 2 -o ../../target/release/deps/oracle .

chart: ## render the Helm chart, and hold it against Kubernetes' types
	CGO_ENABLED=0 go -C tests/chart test -p 2 -count=1 -vet=off .

kubernetes: parts ## install the chart in a real Kubernetes, and upgrade, scale and break it under load (root only)
	bash tests/helm/install.sh
	cargo rustc --release --locked -p varve --bin varve -- -C target-feature=+crt-static
	bash tests/helm/run.sh target/release/varve $(TESTS)

test: ## everything; parts that are not installed are skipped loudly
	cargo test --release --workspace

stores: ## Thanos' own acceptance tests for stores, against a Varve
	cargo build --release
	bash tests/thanos/run.sh target/release/varve

upgrade: ## replace a cluster of an earlier build (FROM=commit) by this one, under load
	bash tests/upgrade.sh

storms: ## kill, stop, cut off and replace real processes under load, for an hour (root only)
	bash tests/storms.sh

explore: ## random tests with new seeds, then random PromQL, until something fails
	bash tests/explore.sh

bench: ## the chunk codec on real scrape data (VARVE_SCRAPE_DATA)
	cargo bench -p varve-benches

clean-data: ## forget what `make run` has stored
	rm -rf varve-data
