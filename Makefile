# All tasks of this repository. `make demo` and `make test` need only Rust and a C compiler. CONTRIBUTING.md says what
# the other targets need. Programs that are installed once per machine are kept in ~/.cache/leasewarden, or in LEASEWARDEN_CACHE.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
# No target is a file, and each keeps the processors busy by itself.
MAKEFLAGS += --no-print-directory
.PHONY: $(shell sed -n 's/^\([a-z][a-z0-9.-]*\):.*/\1/p' Makefile)
.NOTPARALLEL:

# All targets use these features, so that nothing is compiled twice. Each build includes an example for the same reason: that
# enables the features of the dev-dependencies, as the tests do.
export FEATURES := leasewarden/cli,leasewarden/testkit
WORKSPACE := --locked --workspace --features $(FEATURES)
TARGET := $(or $(CARGO_TARGET_DIR),target)
BIN := $(TARGET)/debug
CRD := crds/changestreamleaders.leasewarden.dev.yaml
CHART := charts/leasewarden
RIVALS := --manifest-path tools/rivals/Cargo.toml
REPOSITORY := https://github.com/leasewarden/leasewarden
REVISION = LEASEWARDEN_REVISION=$(or $(shell git rev-parse HEAD 2>/dev/null),unknown)
VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)

# A program of hack/tools.sh, which is installed if it is missing.
tool = "$$(hack/tools.sh $(1))"
with = tool=$(call tool,$(1)); PATH=$${tool%/*}:$$PATH;
# Keeps the old file if the command fails.
into = > $(1).new && mv $(1).new $(1)

# Only the command line sets these, because many environments have such names for other purposes.
ARGS :=
FMT :=
RUNS := 3
STORE :=
CLUSTER :=
KEEP :=
SUITE := e2e

# Incremental compilation slows down a first build. It pays off while you edit, and run some tests with ARGS.
ifeq ($(ARGS),)
export CARGO_INCREMENTAL ?= 0
# With huge pages, the allocator of rustc causes far fewer page faults.
export MALLOC_CONF ?= $(if $(wildcard /sys/kernel/mm/transparent_hugepage),thp:always)
endif

CHECK_QUICK := fmt-check lint-scripts spelling links dependencies
CHECK_COMPILED := clippy docs released-api lint-clients
RELEASE_CHECK := test-release test-recovery test-1.32 test-bare test-newest test-oldest recording-check features \
  consumer package lint-rivals other-systems install-check docker-build-check dist dist-check e2e-release

help:
	@awk 'BEGIN { FS = ":.*## " } /^##@/ { print substr($$0, 5) } /^[a-z0-9-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' Makefile
	@echo "CONTRIBUTING.md lists the parts of the checks. Each can run alone."

##@ Every day

# STORE=local or STORE=redis needs no Kubernetes. CLUSTER=current takes the cluster of your kubeconfig.
demo: ## See takeovers (KEEP=1, STORE=local|redis, CLUSTER=current)
	@hack/demo.sh

test: ## Run the quick tests, or any: ARGS='--test stores redis'
	@hack/test.sh $(if $(ARGS),all $(ARGS),quick)

check: check-quick check-compiled ## Run the linters and the type checkers

fmt: ## Format the code
	cargo fmt --all $(FMT)
	cargo fmt --manifest-path tests/consumer/Cargo.toml $(FMT)
	cargo fmt $(RIVALS) $(FMT)
	rustfmt --edition 2024 $(FMT) examples/shipping/src/main.rs

build: ## Compile the program, the tools and the examples
	cargo build $(WORKSPACE) --bins --examples

generate: build ## Update the CRD, the chart's files and the command reference
	$(BIN)/leasewarden reference $(call into,docs/command-line.md)
	$(BIN)/leasewarden crd $(call into,$(CRD))
	cp $(CRD) $(CHART)/files/crd.yaml
	$(BIN)/leasewarden-chart-schema $(CHART)/values.yaml $(call into,$(CHART)/values.schema.json)
	cp $(CHART)/values.schema.json $(CHART)/files/
	"$$($(BIN)/controlplane path helm-docs)" --chart-search-root $(CHART) --log-level warning --dry-run $(call into,$(CHART)/README.md)

##@ Longer tests

test-long: ## Test faults, clients and the previous release, as CI does
	@hack/test.sh long $(ARGS)

# Go takes minutes to build kube-router, so only `e2e-release` tests the network and admission policies of strict platforms.
e2e: E2E = hack/e2e.sh --skip policy::
e2e-release: E2E = $(REVISION) OPTIMIZED=1 PROGRAMS=kube-router hack/e2e.sh
e2e: ## Test the chart and the image on a real node; needs root
e2e e2e-release:
	cargo build $(WORKSPACE) --lib --bins --examples --test $(SUITE)
	SUITE=$(SUITE) WORKSPACE='$(WORKSPACE)' $(E2E) $(ARGS)

test-loaded: ## Run the quick tests with pauses of 3 s in every 8 (RUNS=3)
	@[ "$(RUNS)" -ge 1 ] || { echo 'test-loaded: RUNS must be 1 or more' >&2; exit 2; }
	@for run in $$(seq $(RUNS)); do LEASEWARDEN_TEST_PAUSES=1 $(MAKE) test; echo "Run $$run of $(RUNS) has passed"; done

soak: ## Run many leaders under random faults (ARGS=--help)
	cargo build --locked --release -p leasewarden-soak -p leasewarden-controlplane --bins
	$(TARGET)/release/leasewarden-soak $(ARGS)

# The help needs no optimized build, and `crash` measures the programs of `make e2e`. `stall` compares with the previous release, which is not optimized.
# `parts` spends its time waiting.
bench: ## Run a benchmark of docs/dev/benchmarks.md (ARGS=rivals)
ifneq ($(filter crash -h --help,$(or $(ARGS),--help)),)
	CARGO_INCREMENTAL=0 cargo build $(WORKSPACE) --bin leasewarden-bench --example worker
	@$(BIN)/leasewarden-bench $(ARGS)
else ifneq ($(filter stall parts,$(firstword $(ARGS))),)
	cargo build $(WORKSPACE) --bin leasewarden-bench --bin leasewarden-elector --example worker
	@$(BIN)/leasewarden-bench $(ARGS)
else
	cargo build --locked --release -p leasewarden -p leasewarden-bench -p leasewarden-controlplane --features leasewarden/cli --bins
	@$(TARGET)/release/leasewarden-bench $(ARGS)
endif

##@ Releases

release-check: ## Run all checks that CI leaves out; needs root
	@[ "$$(id -u)" = 0 ] || { echo 'release-check: e2e-release needs root. Run: sudo -E env "PATH=$$PATH" make release-check' >&2; exit 1; }
	@git diff --quiet HEAD || { echo 'release-check: a release is made from a commit. Commit your changes first' >&2; exit 1; }
	@type -P go >/dev/null || { $(call with,go) }; code=0; for part in $(RELEASE_CHECK); do \
	  echo "== $$part"; SECONDS=0; result=passed; $(MAKE) $$part || { result=FAILED code=1; }; results+=($$SECONDS $$result $$part); \
	done; printf '%5d s  %s  %s\n' "$${results[@]}"; exit $$code

image: ## Make the image without Docker: target/image/leasewarden.tar
	$(call with,cargo-auditable) $(REVISION) hack/static.sh target/image
	$(REVISION) hack/image.sh target/image/leasewarden.tar ghcr.io/leasewarden/leasewarden:$(VERSION) target/image/leasewarden

dist: ## Build a release for this processor: target/dist
	$(call with,cargo-auditable) $(call with,auditable2cdx) $(call with,helm) $(REVISION) hack/dist.sh target/dist

RECORDING := docs/images/recording.svg
recording: build ## Record the takeover that the README shows
	PATH="$(abspath $(BIN)):$$PATH" hack/recording.py $(call into,$(RECORDING))

# The parts of `check`.

check-quick: $(CHECK_QUICK)
check-compiled: $(CHECK_COMPILED)

fmt-check:
	@$(MAKE) fmt FMT=--check

lint-scripts:
	$(call tool,shellcheck) .ci/run hack/*.sh clients/bash/*.sh tests/clients/programs/*.sh tools/bench/clients/*.sh
	$(call tool,actionlint) -shellcheck $(call tool,shellcheck)
	hack/dockerfile.sh

spelling:
	$(call tool,typos)

lychee = $(call tool,lychee) --offline --include-fragments --no-progress --remap '$(REPOSITORY)/(blob|tree)/main/ file://$(CURDIR)/'

# The excluded sources have URLs with placeholders or for tests, which lychee takes for mistakes. The second command checks the links that
# the previous release prints. The chart's tests have the URLs of the alerts.
links:
	$(lychee) --hidden --exclude-path .git/ --exclude-path target/ \
	  --exclude-path src/program/print.rs --exclude-path src/program/run/probe.rs \
	  --exclude-path src/stores/mongodb/ --exclude-path src/stores/redis/ \
	  '**/*.md' '**/*.yaml' '**/*.yml' '**/*.gotmpl' '**/NOTES.txt' 'src/**/*.rs'
	grep -rhoE '$(REPOSITORY)/(blob|tree)/main/[[:alnum:]_./#-]*[[:alnum:]]' \
	  "$$(hack/released.sh source)"/{src,charts,clients,tests/chart} | $(lychee) -

dependencies:
	$(call tool,cargo-machete)
	$(call tool,cargo-deny) --locked --workspace check --hide-inclusion-graph bans licenses sources
	$(call tool,cargo-deny) --locked --workspace --all-features check --hide-inclusion-graph licenses sources
	hack/graph.sh
	hack/package.sh
	hack/consumer.sh

# Your program chooses the Kubernetes version with a feature of k8s-openapi. For the library alone, this variable does.
ALONE := K8S_OPENAPI_ENABLED_VERSION=1.33

clippy:
	cargo clippy $(WORKSPACE) --all-targets -- -D warnings
	cargo clippy $(WORKSPACE) --test e2e --test bench_crash -- -D warnings
	$(ALONE) cargo clippy --locked --lib -- -D warnings

docs:
	RUSTDOCFLAGS='-D warnings' cargo doc $(WORKSPACE) --no-deps --lib --example embed --bin=leasewarden-{bench,demo,soak}

released-api:
	hack/released.sh api

lint-clients:
	hack/clients.sh lint

# The lock and the operator, each on the oldest Kubernetes that it supports. The empty variables keep your own programs from standing in.

test-1.18: TESTS := --test integration lease_contract:: lease_expiry::
test-1.32: TESTS := --test integration --test chart --test monitoring operator:: server:: working::
test-1.18 test-1.32:
	KUBEBUILDER_ASSETS= TEST_ASSET_KUBE_APISERVER= USE_EXISTING_CLUSTER= LEASEWARDEN_KUBERNETES=$(@:test-%=%) hack/test.sh all $(TESTS)

# The other parts of `release-check`.

test-release:
	@hack/test.sh release $(ARGS)

# The stories spend most of their time in the dependencies, so optimizing those too is quicker than running them as they are.
test-recovery:
	LEASEWARDEN_TEST_RECOVERIES=500 cargo test --locked --release --lib -- --nocapture lease::tests::recovery::long::leaders_come_back_
	LEASEWARDEN_TEST_STORIES=24 hack/test.sh all --test stores --no-capture long::recovery::

test-bare:
	hack/bare.sh make demo test
	hack/bare.sh cargo test --locked
	nextest=$(call tool,cargo-nextest); ALSO=$$nextest hack/bare.sh make test

test-newest:
	hack/with-crates.sh newest $(MAKE) demo test test-drivers

test-oldest:
	hack/with-crates.sh oldest $(MAKE) test test-drivers

# The long tests that depend most on the drivers of the stores.
test-drivers:
	@hack/test.sh long --test stores --test change_streams \
	  -E 'test(/^(mongodb|redis|sqlite)::|^long::mongodb::access::/) | binary(change_streams) - test(/^long::|\bprevious_release::/)'

recording-check:
	@$(MAKE) recording RECORDING=$(TARGET)/recording.svg

# With all features at once, nobody would notice code that does not compile without one of them.
features:
	for features in ring,{testkit,crd,mongodb,redis,sqlite} aws-lc-rs; do \
	  echo "clippy: $$features"; $(ALONE) cargo clippy --quiet --locked --lib --no-default-features --features $$features -- -D warnings; \
	done

consumer: build
	hack/consumer.sh --build

package:
	$(ALONE) cargo package --quiet --locked --allow-dirty

lint-rivals:
	cargo clippy --locked $(RIVALS) --all-features --target-dir $(TARGET) -- -D warnings

other-systems:
	hack/other-systems.sh

install-check:
	hack/install-check.sh

docker-build-check:
	hack/docker-build-check.sh

dist-check:
	$(call with,helm) hack/dist-check.sh target/dist
