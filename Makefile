# Start with `make run`, `make dev` and `make test`. CONTRIBUTING.md describes the edit loop and the test commands.

# Outside the clone, so that another clone need not compile RocksDB and the dependencies again.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/cairn/target
export VENV ?= $(HOME)/.cache/cairn/venv
CAIRN := $(CARGO_TARGET_DIR)/release/cairn
CARGO := scripts/cargo
CARGO_DEV := scripts/cargo-dev
DISKS ?= ./data/disk1 ./data/disk2 ./data/disk3
# Where `make install` puts bin/cairn. rustup has put the default on the PATH, and it needs no root.
PREFIX ?= $(or $(CARGO_HOME),$(HOME)/.cargo)
# Some shells leave the tilde of PREFIX=~/DIR to the program.
BIN := $(patsubst ~/%,$(HOME)/%,$(PREFIX)/bin)
INSTALL ?= install

.PHONY: run build install floor dev profiling fuzz deb wheel dist book lint
.PHONY: test test-integration test-full test-rust test-clients
.PHONY: deps-build deps-lint deps-faults deps-nextest deps-clients deps-test deps-full old-release

run: build
	$(CAIRN) server $(DISKS)

build: deps-build
	$(CARGO) build --release --locked

install: build
	$(INSTALL) -D -m 0755 "$(CAIRN)" "$(DESTDIR)$(BIN)/cairn"
	@case ":$$PATH:" in *":$(BIN):"*) ;; *) echo "Add $(BIN) to your PATH." ;; esac

# The benchmarks belong to the package of the command line, which is otherwise not optimized.
OPTIMIZED := --config profile.release.package.cairn.opt-level=3

# The bare TLS hop that scripts/bench compares the gateway with: $(CARGO_TARGET_DIR)/release/examples/floor.
floor: build
	$(CARGO) build --release --locked $(OPTIMIZED) --example floor

dev: deps-build
	$(CARGO_DEV) build --workspace
	@echo "Built $(BINARY_dev) (unoptimized)"

# With line tables, for perf and debuggers: $(CARGO_TARGET_DIR)/profiling/cairn.
profiling: deps-build
	$(CARGO) build --profile profiling --locked

# Generated inputs are the same in every run, so that a failure is due to the change. `make fuzz` tries new ones.
SEED ?= 1
# TEST selects tests by name. TEST_FLAGS takes options of scripts/test.
RUN_TESTS = CAIRN_FUZZ_SEED=$(SEED) PROPTEST_RNG_SEED=$(SEED) scripts/test --name "$(TEST)" $(TEST_FLAGS)

# Tests that start servers need the optimized binary: under load, the unoptimized one misses their deadlines.
# Installing comes first, so that sudo does not ask for its password after the build.
test: deps-build deps-clients build
	CAIRN_BINARY=$(CAIRN) $(RUN_TESTS) --suite quick

test-integration: deps-build deps-faults deps-test deps-nextest build
	CAIRN_BINARY=$(CAIRN) $(RUN_TESTS) --suite integration

# AREA selects one part of the full suite; `scripts/test --list-areas` names them.
IN_AREA = $(if $(AREA),--area "$(AREA)")
test-full:
	needs=$$(scripts/test --list-needs $(IN_AREA)) && $(MAKE) build deps-faults deps-nextest $$needs
	CAIRN_BINARY=$(CAIRN) $(RUN_TESTS) --full $(IN_AREA)

# Tests selected by name run against the unoptimized binary, which is quick to rebuild, unless BUILD=build is given.
BUILD ?= $(if $(TEST),dev,build)
BINARY_build := $(CAIRN)
BINARY_dev := $(CARGO_TARGET_DIR)/dev/release/cairn

test-rust: $(BUILD) deps-faults deps-nextest
	CAIRN_BINARY=$(BINARY_$(BUILD)) $(RUN_TESTS) --only rust $(if $(TEST)$(filter dev,$(BUILD)),--dev)

test-clients: $(BUILD) deps-test
	CAIRN_BINARY=$(BINARY_$(BUILD)) $(RUN_TESTS) --only clients

# Prints the history of one simulated cluster. SIMULATE takes further options, such as "--time 30m" or "--help".
.PHONY: simulate planted-faults
simulate: deps-build
	$(CARGO) run --release --locked --package cairn-simulation -- $(SEED) $(SIMULATE)

planted-faults: deps-build
	python3 tests/simulation/planted_faults.py

# See docs/reference/performance.md. BENCH takes options of scripts/bench, such as "--suite full".
.PHONY: bench bench-report bench-compare bench-limits bench-micro
SERVERS ?= server cluster
bench: build floor
	scripts/bench $(CAIRN) $(SERVERS) $(BENCH)

bench-report: build floor
	scripts/bench-report $(CAIRN) $(REPORT)

bench-compare: build
	scripts/bench-compare "$(BASE)" $(BENCH)

bench-limits: build
	scripts/bench-limits $(CAIRN) $(LIMITS)

bench-micro: deps-build
	$(CARGO) bench --workspace --locked $(OPTIMIZED) --bench micro -- --warm-up-time 0.5 --measurement-time 2 --sample-size 20

# The unit tests with new random inputs, and many more of them for the fuzz targets. CAIRN_FUZZ_SEED repeats a run.
INPUTS ?= 1000000
fuzz: deps-build
	CAIRN_FUZZ_INPUTS=$(INPUTS) $(CARGO) test --release --workspace --lib --bins --locked -- --nocapture

# A Debian package of the command with its service, in this directory.
deb: build
	scripts/make-deb $(CAIRN)

# A Python wheel with the binary and a pytest plugin, in ./dist.
wheel: build
	scripts/package/make-wheel $(CAIRN) dist

# An archive, the Debian package, the wheel and their checksums, in ./dist.
dist: build
	scripts/package/make-dist $(CAIRN) dist

# The documentation as HTML, in ./book.
book:
	@scripts/install-docs-dependencies book
	PATH="$(VENV)-docs/bin:$$PATH" scripts/make-book book

lint: deps-build deps-lint
	$(CARGO) fmt --all --check
	scripts/lint
	scripts/lint.d/check-features
	$(VENV)-lint/bin/python scripts/lint.d/check-dependencies
	$(VENV)-lint/bin/pytest -q -p no:cacheprovider tests/source
	$(CARGO_DEV) test --quiet --package cairn-source-checks
	$(CARGO_DEV) clippy --workspace --all-targets -- -D warnings
	$(CARGO_DEV) clippy --workspace --test end_to_end -- -D warnings

deps-build:
	@scripts/install/install-build-dependencies

deps-lint:
	@scripts/install-lint-dependencies

deps-faults:
	@scripts/install/install-fault-dependencies

deps-nextest:
	@scripts/install/install-nextest

deps-clients:
	@scripts/install/install-client-dependencies

deps-test: deps-clients
	@scripts/install/install-test-dependencies

deps-full: deps-build deps-test deps-lint
	@scripts/install/install-full-test-dependencies

old-release: deps-build
	@scripts/build-old-release f172897 >/dev/null
	@scripts/build-old-release af31652 >/dev/null
	@scripts/build-old-release ca6c5ad4 >/dev/null
