# All tasks of this repository. `make demo` and `make test` need only Rust and a C compiler. CONTRIBUTING.md says what
# the other targets need. Programs that are installed once per machine are kept in ~/.cache/leasewarden, or in LEASEWARDEN_CACHE.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory

# All targets use these features, so that nothing is compiled twice. Each build includes an example for the same reason: that
# enables the features of the dev-dependencies, as the tests do.
FEATURES := leasewarden/cli,leasewarden/testkit
WORKSPACE := --locked --workspace --features $(FEATURES)
BIN := $(or $(CARGO_TARGET_DIR),target)/debug
CRD := crds/changestreamleaders.leasewarden.dev.yaml
CHART := charts/leasewarden
RECORDING := docs/images/recording.svg
RIVALS := --manifest-path tools/rivals/Cargo.toml

tool = $(shell hack/tools.sh --path $(1))
TOOLS_PATH = $(dir $(call tool,cargo-auditable))
COMMIT = $(or $(shell git rev-parse HEAD 2>/dev/null),unknown)
REPOSITORY = https://github.com/leasewarden/leasewarden
VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -1)

helm-docs = "$$($(BIN)/controlplane path helm-docs)" --chart-search-root $(CHART) --log-level warning
recording = PATH=$(abspath $(BIN)):$$PATH hack/recording.py

# Chooses tests as in `cargo nextest list`, for example ARGS='--test integration takeover'.
ARGS ?=
# Only the command line sets these, because many environments have such names for other purposes.
STORE :=
CLUSTER :=
KEEP :=

# Incremental compilation slows down a first build. It pays off while you edit, and run some tests with ARGS.
ifeq ($(ARGS),)
demo test test-rest test-all: export CARGO_INCREMENTAL ?= 0
endif

##@ Main

.PHONY: help
help: ## List the targets
	@awk 'BEGIN { FS = ":.*## " } \
	  /^##@/ { printf "\n%s\n", substr($$0, 5) } \
	  /^[a-z0-9-]+:.*## / { printf "  make %-15s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
	@printf '%s\n' "" \
	  "make test LEASEWARDEN_KUBERNETES=1.37   tests on the newest Kubernetes, which Go builds" \
	  "make test ARGS='--test integration'     runs some of the tests, of either tier" \
	  "make demo STORE=local                   the demo without Kubernetes. Or STORE=redis" \
	  "make demo CLUSTER=current               the demo on the cluster of your kubeconfig" \
	  "make demo KEEP=1                        leaves the demo and its dashboard running until you press Ctrl-C"

.PHONY: build
build: ## Compile the program, the tools and the examples
	cargo build $(WORKSPACE) --bins --examples

.PHONY: test
test: ## Run the quick tests, on all servers that this machine can install
	@FEATURES=$(FEATURES) hack/test.sh $(if $(ARGS),all $(ARGS),first)

.PHONY: test-all
test-all: ## Run both tiers of tests, also long ones, and those that need Go, Java, Node.js, Python, a browser or an earlier release
	@FEATURES=$(FEATURES) hack/test.sh all $(ARGS)

.PHONY: test-rest
test-rest: ## Run only the tests that `test-all` adds to `test`
	@FEATURES=$(FEATURES) hack/test.sh second

.PHONY: test-bare
test-bare: ## Run `make demo` and `make test` as on a machine with only Rust, make and a C compiler
	@hack/bare.sh $(MAKE) demo test

.PHONY: test-loaded
test-loaded: ## Look for flaky tests: run `make test` five times, beside a busy loop on each processor (RUNS=1)
	@hack/beside-load.sh $(or $(RUNS),5) $(MAKE) test

# The empty variables keep your own programs from standing in for these versions.
.PHONY: test-oldest
test-oldest: OWN := KUBEBUILDER_ASSETS= TEST_ASSET_KUBE_APISERVER= USE_EXISTING_CLUSTER=
test-oldest: ## Test the lock and the operator, each on the oldest Kubernetes that it supports
	$(MAKE) test $(OWN) LEASEWARDEN_KUBERNETES=1.18 ARGS='--test integration lease_contract:: lease_expiry::'
	$(MAKE) test $(OWN) LEASEWARDEN_KUBERNETES=1.32 ARGS='--test integration --test chart --test monitoring operator:: server:: working::'

.PHONY: demo
demo: ## See takeovers, and a new replica get its share: on a real API server if this machine can get one, or else on a lock file
	@FEATURES=$(FEATURES) hack/demo.sh

.PHONY: image
image: tool-cargo-auditable ## Make the image without a container engine: target/image/leasewarden.tar
	PATH=$(TOOLS_PATH):$$PATH LEASEWARDEN_REVISION=$(COMMIT) hack/static.sh target/image
	LEASEWARDEN_REVISION=$(COMMIT) hack/image.sh target/image/leasewarden.tar \
	  ghcr.io/leasewarden/leasewarden:$(VERSION) target/image/leasewarden

# Optimizing the program takes 8 more minutes on two cores, so only `make e2e OPTIMIZED=1` does it.
ifndef OPTIMIZED
e2e e2e-programs bench-crash: export CARGO_PROFILE_LTO_OPT_LEVEL := 0
e2e e2e-programs bench-crash: export CARGO_PROFILE_LTO_LTO := off
e2e e2e-programs bench-crash: export CARGO_PROFILE_LTO_CODEGEN_UNITS := 16
endif

.PHONY: e2e
e2e: tool-cargo-auditable ## The chart and the image on a node with a real kubelet and containerd; needs root (ARGS=NAME)
	cargo build $(WORKSPACE) --bins --examples --test e2e
	WORKSPACE='$(WORKSPACE)' hack/e2e.sh $(ARGS)

# The slow part of `make e2e`, which .ci/run does while other tests wait for their servers.
.PHONY: e2e-programs
e2e-programs: tool-cargo-auditable
	PATH=$(TOOLS_PATH):$$PATH hack/static.sh $(dir $(BIN))e2e

.PHONY: soak
soak: ## Run many leaders under random faults, and check that there was only one at a time (ARGS=--help)
	cargo build --locked --release -p leasewarden-soak -p leasewarden-controlplane --bins
	$(dir $(BIN))release/leasewarden-soak $(ARGS)

.PHONY: bench-programs
bench-programs:
	cargo build --locked --release -p leasewarden -p leasewarden-bench -p leasewarden-controlplane --features leasewarden/cli --bins

# It has more pipes to other processes than the usual limit of 1,024 open files allows.
.PHONY: bench-election
bench-election: bench-programs ## Measure leader election, also that of other libraries (30 minutes; ARGS=--help)
	cargo build --locked --release $(RIVALS) --target-dir $(dir $(BIN))
	@ulimit -Sn hard; $(dir $(BIN))release/leasewarden-bench $(ARGS)

.PHONY: bench-rivals
bench-rivals: ## Only compare leader election with other libraries, and draw the plots of the docs (8 minutes)
	@$(MAKE) bench-election ARGS='--only rivals --plot docs/images/rivals.svg --plot-ttl docs/images/ttl.svg $(ARGS)'

.PHONY: bench-controller
bench-controller: bench-programs ## Measure the time from SIGTERM to a controller's next reconcile, also with other libraries (7 minutes; ARGS=--help)
	cargo build --locked --release $(RIVALS) --features controller --target-dir $(dir $(BIN))
	@$(dir $(BIN))release/leasewarden-bench controller $(ARGS)

.PHONY: bench-spread
bench-spread: bench-programs ## Only measure replicas that spread their streams (8 minutes)
	@$(dir $(BIN))release/leasewarden-bench --only spread $(ARGS)

.PHONY: bench-change-streams
bench-change-streams: bench-programs tool-mongod ## Measure a follower of a change stream, beside the driver's bare loop (7 minutes; ARGS=--help)
	@PATH=$$PATH:$(dir $(call tool,mongod)) $(dir $(BIN))release/leasewarden-bench-change-streams $(ARGS)

.PHONY: bench-crash
bench-crash: build tool-cargo-auditable ## Measure crash takeover on a real node, beside client-go; needs root (6 minutes; TTLS='15 300' KILLS=15)
	$(BIN)/controlplane path clientgo-elector > /dev/null
	WORKSPACE='$(WORKSPACE)' SUITE=bench_crash hack/e2e.sh

.PHONY: bench-dashboard
bench-dashboard: bench-programs ## Measure how soon the dashboard shows 10,000 streams, beside status; needs Chromium (ARGS='--store redis')
	@for server in redis-server mongod; do file=$$(type -P $$server || hack/tools.sh $$server) && PATH=$$PATH:$${file%/*}; done; \
		$(dir $(BIN))release/leasewarden-bench-dashboard $(ARGS)

.PHONY: bench-operator
bench-operator: bench-programs ## Measure how quickly the operator updates statuses, and its memory and CPU (7 minutes; ARGS=--json)
	@$(dir $(BIN))release/leasewarden-bench-operator $(ARGS)

.PHONY: bench-stores
bench-stores: bench-programs ## Measure each store: locks per second, many streams, and the memory of status (4 minutes; ARGS='--store redis')
	@for server in redis-server mongod; do file=$$(type -P $$server || hack/tools.sh $$server) && PATH=$$PATH:$${file%/*}; done; \
		$(dir $(BIN))release/leasewarden-bench-stores $(ARGS)

.PHONY: controlplane
controlplane: ## Install etcd, the API server and kubectl now, instead of when a test first needs them
	cargo build $(WORKSPACE) --bins --examples
	$(BIN)/controlplane build

##@ Checks

.PHONY: check
check: check-quick check-compiled ## Run all checks, the quick ones first

.PHONY: check-quick check-compiled
check-quick: fmt-check shellcheck workflows spelling links unused deny graph
check-compiled: crds-check chart-check recording-check clippy lint-clients released-api features dockerfile docs consumer package

.PHONY: fmt
fmt: ## Format the code
	cargo fmt --all
	cargo fmt --manifest-path tests/consumer/Cargo.toml
	cargo fmt $(RIVALS)

.PHONY: fmt-check
fmt-check: ## Check the format
	cargo fmt --all --check
	cargo fmt --manifest-path tests/consumer/Cargo.toml --check
	cargo fmt $(RIVALS) --check

.PHONY: clippy
clippy: ## Lint all code. Warnings are errors
	cargo clippy $(WORKSPACE) --all-targets -- -D warnings
	cargo clippy $(WORKSPACE) --test e2e --test bench_crash -- -D warnings

.PHONY: lint-rivals
lint-rivals: ## Lint the programs with the other libraries of the benchmark. `check` leaves this out
	cargo clippy --locked $(RIVALS) --all-features --target-dir $(dir $(BIN)) -- -D warnings

.PHONY: lint-clients
lint-clients: ## Lint the clients, their programs and the dashboard's page: ruff, mypy, eslint, tsc and javac
	hack/clients.sh lint

.PHONY: released-api
released-api: ## Check that the Rust programs of all releases still compile
	hack/released.sh api

.PHONY: features
features: ## Lint with each feature set that people use
	hack/features.sh

.PHONY: oldest-rust
oldest-rust: tool-cargo ## Check that Rust 1.89 compiles the library, the program and the tests. `check` leaves this out
	PATH=$(dir $(call tool,cargo)):$$PATH cargo --config "target.'cfg(unix)'.linker='cc'" check $(WORKSPACE) --all-targets

.PHONY: docs
docs: ## Build the API documentation. Warnings are errors
	RUSTDOCFLAGS='-D warnings' cargo doc $(WORKSPACE) --no-deps

.PHONY: deny
deny: tool-cargo-deny ## Check banned crates, licences and sources
	$(call tool,cargo-deny) --locked --workspace check --hide-inclusion-graph bans licenses sources
	$(call tool,cargo-deny) --locked --workspace --all-features check --hide-inclusion-graph licenses sources

.PHONY: unused
unused: tool-cargo-machete ## Find dependencies that nothing uses
	$(call tool,cargo-machete)

.PHONY: graph
graph: ## Check that the library has few dependencies, and the program only one TLS provider
	hack/graph.sh

.PHONY: consumer
consumer: build ## Check the docs' `cargo add` lines beside each version of kube, and run two programs that were made with them
	hack/consumer.sh

.PHONY: spelling
spelling: tool-typos ## Check the spelling
	$(call tool,typos)

lychee = $(call tool,lychee) --offline --include-fragments --no-progress --remap '$(REPOSITORY)/(blob|tree)/main/ file://$(CURDIR)/'

# The excluded sources have URLs with placeholders or for tests, which lychee takes for mistakes. The chart's tests have the URLs of the alerts.
.PHONY: links
links: tool-lychee ## Check the links between pages, to files of this repository, and those that the releases print
	$(lychee) --hidden --exclude-path .git/ --exclude-path target/ \
	  --exclude-path src/program/print.rs --exclude-path src/program/run/probe.rs \
	  --exclude-path src/stores/mongodb/ --exclude-path src/stores/redis/ \
	  '**/*.md' '**/*.yaml' '**/*.yml' '**/*.gotmpl' '**/NOTES.txt' 'src/**/*.rs'
	grep -rhoE '$(REPOSITORY)/(blob|tree)/main/[[:alnum:]_./#-]*[[:alnum:]]' \
	  $$(for version in $$(hack/released.sh versions); do echo "$$(hack/released.sh source $$version)"/{src,charts,tests/chart}; done) | \
	  $(lychee) -

.PHONY: shellcheck
shellcheck: tool-shellcheck ## Lint the shell scripts
	$(call tool,shellcheck) .ci/run hack/*.sh hack/runners/*.sh clients/bash/*.sh tests/clients/programs/*.sh

.PHONY: workflows
workflows: tool-actionlint tool-shellcheck ## Lint the GitHub workflows
	$(call tool,actionlint) -shellcheck $(call tool,shellcheck)

.PHONY: advisories
advisories: tool-cargo-audit ## Look for known vulnerabilities in dependencies. Reads their list from GitHub, so `check` leaves this out
	$(call tool,cargo-audit) audit

.PHONY: dockerfile
dockerfile: tool-hadolint ## Lint the Dockerfile, and compile the program from the files that Docker would get
	hack/dockerfile.sh

.PHONY: crds-check
crds-check: build ## Check that crds/ is up to date
	@diff -u $(CRD) <($(BIN)/leasewarden crd) || \
	  { echo "$(CRD) differs from the code; run: make crds" >&2; exit 1; }

.PHONY: chart-check
chart-check: build ## Check that the generated files of the chart are up to date, and lint the chart
	@diff -u $(CHART)/files/crd.yaml $(CRD) && diff -u $(CHART)/{files/,}values.schema.json && \
	  diff -u $(CHART)/values.schema.json <($(BIN)/leasewarden-chart-schema $(CHART)/values.yaml) && \
	  diff -u $(CHART)/README.md <($(helm-docs) --dry-run) || \
	  { echo "$(CHART) is out of date; run: make chart" >&2; exit 1; }
	"$$($(BIN)/controlplane path helm)" lint --strict --quiet $(CHART)

.PHONY: recording-check
recording-check: build ## Check that the recording in the README can be made again
	$(recording) > /dev/null

.PHONY: package
package: ## Check that the published crate has the right files
	hack/package.sh

.PHONY: install-check
install-check: ## Install the program outside the checkout in each way, and lead a stream. `check` leaves this out
	hack/install-check.sh

##@ Releases

.PHONY: dist
dist: build tool-cargo-auditable tool-auditable2cdx ## Build a release for this machine's processor: target/dist
	PATH=$(TOOLS_PATH):$(dir $(call tool,auditable2cdx)):$$PATH LEASEWARDEN_REVISION=$(COMMIT) \
	  HELM="$$($(BIN)/controlplane path helm)" hack/dist.sh target/dist

.PHONY: dist-check
dist-check: tool-crane tool-krew ## Check target/dist: install the program, the image and the chart as users do
	HELM="$$($(BIN)/controlplane path helm)" hack/dist-check.sh target/dist

.PHONY: dist-index
dist-index: ## Write the krew manifest and the checksums again, after you have added programs to target/dist
	hack/dist.sh --index target/dist

.PHONY: publish
publish: tool-crane ## Push the images and the chart from target/dist (REGISTRY=ghcr.io/leasewarden)
	@hack/publish.sh target/dist $(REGISTRY)

.PHONY: version
version: ## Print the version
	@echo $(VERSION)

.PHONY: notes
notes: ## Print the notes of this version from the changelog
	@hack/notes.sh

##@ Generated files and tools

.PHONY: crds
crds: build ## Update crds/ from the code
	mkdir -p crds
	$(BIN)/leasewarden crd > $(CRD).new && mv $(CRD).new $(CRD)

.PHONY: docs-cli
docs-cli: build ## Update docs/command-line.md from the help of the program
	$(BIN)/leasewarden reference > docs/command-line.md.new && mv docs/command-line.md.new docs/command-line.md

.PHONY: chart
chart: crds ## Update the generated files of the chart: the CRD, the schema of the values and the README
	cp $(CRD) $(CHART)/files/crd.yaml
	$(BIN)/leasewarden-chart-schema $(CHART)/values.yaml > $(CHART)/values.schema.json.new
	mv $(CHART)/values.schema.json.new $(CHART)/values.schema.json
	cp $(CHART)/values.schema.json $(CHART)/files/
	$(helm-docs) --dry-run > $(CHART)/README.md.new && mv $(CHART)/README.md.new $(CHART)/README.md

.PHONY: recording
recording: build ## Record the takeover that the README shows
	$(recording) > $(RECORDING).new && mv $(RECORDING).new $(RECORDING)

.PHONY: tools
tools: $(addprefix tool-,cargo-deny cargo-machete cargo-auditable typos shellcheck hadolint lychee actionlint) ## Install the tools for the checks into the cache

.PHONY: clean
clean: ## Delete cargo's output, but not the cache with the control plane
	cargo clean

# No file has this name, so the script always runs. It knows the versions, and does nothing if the tool is already installed.
tool-%:
	@hack/tools.sh $* > /dev/null
