# Development tasks. `make help` lists them; CI runs the same targets.
.PHONY: run help check fix test test-system test-slice test-long test-deps oracle reference book ui chart \
	kubernetes thanos-acceptance upgrade chaos explore bench clean-data

# With this value, Go downloads the toolchain that the go.mod files under tests/ require.
export GOTOOLCHAIN = auto

run: ## Run all roles in one process, with data in ./varve-data
	cargo run --release

help: ## List these targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "%-18s %s\n", $$1, $$2 }' Makefile

check: ## Check formatting, lints and API docs without changing files
	cargo fmt --all --check
	cargo clippy --workspace --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps

fix: ## Format the code and apply Clippy's fixes
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty

test: ## Run the quick test tier, which needs no external program (TESTS=filter selects tests)
	@bash tests/run.sh quick $(TESTS)

test-system: ## Run the other system tests, including those with external programs
	@bash tests/run.sh system $(TESTS)

test-slice: ## Run the part of the long tier that CI runs (needs root)
	@bash tests/run.sh slice $(TESTS)

test-long: ## Run all tests, with full-size simulations and chaos tests
	@bash tests/run.sh long $(TESTS)

test-deps: ## Install the external programs that the tests use into ~/.cache/varve-tools
	bash tests/install-deps.sh

oracle: ## Build the test oracle: Prometheus' engine, storage and API
	CGO_ENABLED=0 go -C tests/oracle build -p 2 -o ../../target/debug/oracle .

reference: ## Regenerate the configuration, CLI, HTTP API and metrics pages, and the chart's schema
	VARVE_BLESS=1 bash tests/run.sh quick,system ::reference::

book: ## Build the documentation into target/book and check its links
	bash tests/book.sh

ui: ## Build the web UI into ui/dist, which is committed
	cd ui && npm ci && npm run build

.PHONY: ui-check
ui-check: ## Check the web UI's sources, and that ui/dist is up to date
	@.ci/if-changed ui ui sh ui/check.sh

chart: ## Render the Helm chart and validate it against the Kubernetes API types
	@CGO_ENABLED=0 .ci/if-changed chart "charts tests/chart" go -C tests/chart test -p 2 -count=1 -vet=off .

kubernetes: test-deps ## Install, upgrade, scale and disrupt the chart in a real Kubernetes (needs root)
	bash tests/helm/install.sh
	cargo rustc --release --locked -p varve --bin varve -- -C target-feature=+crt-static
	bash tests/helm/run.sh target/release/varve $(TESTS)

thanos-acceptance: ## Run Thanos' StoreAPI acceptance tests against Varve
	cargo build --release --bin varve
	bash tests/thanos/run.sh target/release/varve

upgrade: ## Upgrade a cluster under load and roll it back (FROM=commit, or FROM=path of a binary)
	bash tests/upgrade.sh

.PHONY: fixture
fixture: ## Save a bucket and data directory of this version, which all later builds must read
	VARVE_SAVE_FIXTURE=1 cargo test --test system new_fixture_is_readable -- --ignored

chaos: ## Run the chaos test with new seeds for an hour (needs root)
	bash tests/chaos.sh

.PHONY: fleet
fleet: ## Compare alerts and series with real Prometheus servers during faults (MINUTES=60; needs root)
	VARVE_FLEET_MINUTES=$(or $(MINUTES),60) VARVE_REQUIRE_DEPENDENCIES=1 \
		cargo test --test measured fleet_agrees_with_prometheus -- --ignored --nocapture

.PHONY: noisy-tenant
noisy-tenant: ## Run the fleet test while one tenant overloads small nodes (MINUTES=15; needs root)
	VARVE_OVERLOAD_MINUTES=$(or $(MINUTES),15) VARVE_REQUIRE_DEPENDENCIES=1 \
		cargo test --test measured noisy_tenant_does_not_affect -- --ignored --nocapture

explore: ## Run the randomized tests with new seeds until one fails
	bash tests/explore.sh

.PHONY: fuzz
fuzz: ## Fuzz each decoder for SECONDS (default 300; TARGETS="otlp push" selects targets)
	bash fuzz/run.sh $(or $(SECONDS),300) $(TARGETS)

bench: ## Run the microbenchmarks (the chunk benchmark needs VARVE_SCRAPE_DATA)
	cargo bench -p varve-benches

.PHONY: dist dist-deps dist-check dist-lint advisories
dist: ## Build the release archives, image, chart, SBOMs and checksums (needs root or sudo)
	bash release/compile.sh
	bash release/package.sh

dist-deps: ## Install the release tools (Debian or Ubuntu on amd64, with micromamba)
	bash release/install-deps.sh

dist-check: ## Verify the artifacts in target/artifacts and run the image (needs root or sudo)
	bash release/check.sh

dist-lint: ## Check dependency licenses, duplicate crates, workflows and release scripts
	bash release/lint.sh

advisories: ## Check the dependencies for known vulnerabilities
	bash release/advisories.sh

clean-data: ## Delete the data that `make run` stored
	rm -rf varve-data
