# Start with `make run` and `make test`. CONTRIBUTING.md describes the two builds, the edit loop and the test commands.

# Outside the clone, so that another clone need not compile RocksDB and the dependencies again.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/cairn/target
export VENV ?= $(HOME)/.cache/cairn/venv
CAIRN := $(CARGO_TARGET_DIR)/release/cairn
CAIRN_QUICK := $(CARGO_TARGET_DIR)/quick/release/cairn
CARGO := scripts/cargo
CARGO_QUICK := scripts/cargo-quick
CARGO_DEV := DEV=1 $(CARGO_QUICK)
DISKS ?= ./data/disk1 ./data/disk2 ./data/disk3
# Where `make install` puts bin/cairn. rustup has put the default on the PATH, and it needs no root.
PREFIX ?= $(or $(CARGO_HOME),$(HOME)/.cargo)
# Some shells leave the tilde of PREFIX=~/DIR to the program.
BIN := $(patsubst ~/%,$(HOME)/%,$(PREFIX)/bin)
INSTALL ?= install

.PHONY: run quick build install floor dev profiling fuzz deb wheel dist book lint
.PHONY: test test-integration test-full test-rust test-clients
.PHONY: deps-build deps-lint deps-faults deps-nextest deps-clients deps-test deps-full old-release

run: quick
	$(CAIRN_QUICK) server $(DISKS)

# The quick build, for trials and tests.
quick: deps-build
	$(CARGO_QUICK) build

# The quick build for the edit loop, which is incremental.
dev: deps-build
	$(CARGO_DEV) build

# The release build.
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

# With line tables, for perf and debuggers: $(CARGO_TARGET_DIR)/profiling/cairn.
profiling: deps-build
	$(CARGO) build --profile profiling --locked

# Generated inputs are the same in every run, so that a failure is due to the change. `make fuzz` tries new ones.
SEED ?= 1
# TEST selects tests by name. TEST_FLAGS takes options of scripts/test.
RUN_TESTS = CAIRN_FUZZ_SEED=$(SEED) PROPTEST_RNG_SEED=$(SEED) scripts/test --name "$(TEST)" $(TEST_FLAGS)

# Runs tests with the build of a target: quick, dev or build. BUILD overrides the default of each test target.
run_tests_with = $(if $(filter dev,$(1)),DEV=1) \
	$(if $(filter build,$(1)),CAIRN_BINARY=$(CAIRN) $(RUN_TESTS),CAIRN_BINARY=$(CAIRN_QUICK) $(RUN_TESTS) --quick-build)

# Installing comes first, so that sudo does not ask for its password after the build.
test: deps-build deps-clients $(or $(BUILD),quick)
	$(call run_tests_with,$(or $(BUILD),quick)) --suite quick

# The other suites need the release build: under their loads, the quick one would miss deadlines.
test-integration: deps-build deps-faults deps-test deps-nextest build
	CAIRN_BINARY=$(CAIRN) $(RUN_TESTS) --suite integration

# AREA selects one part of the full suite; `scripts/test --list-areas` names them.
IN_AREA = $(if $(AREA),--area "$(AREA)")
test-full:
	needs=$$(scripts/test --list-needs $(IN_AREA)) && $(MAKE) build deps-faults deps-nextest $$needs
	CAIRN_BINARY=$(CAIRN) $(RUN_TESTS) --full $(IN_AREA)

# Tests selected by name are part of the edit loop.
SELECTION_BUILD = $(or $(BUILD),$(if $(TEST),dev,build))

test-rust: $(SELECTION_BUILD) deps-faults deps-nextest
	$(call run_tests_with,$(SELECTION_BUILD)) --only rust

test-clients: $(SELECTION_BUILD) deps-test
	$(call run_tests_with,$(SELECTION_BUILD)) --only clients

# Prints the history of one simulated cluster. SIMULATE takes further options, such as "--time 30m" or "--help".
.PHONY: simulate planted-faults
simulate: deps-build
	$(CARGO) run --release --locked --package cairn-simulation -- $(SEED) $(SIMULATE)

planted-faults: deps-build
	python3 tests/simulation/planted_faults.py

# See docs/reference/performance.md. BENCH takes options of scripts/bench, such as "--suite full".
.PHONY: bench bench-report bench-compare bench-limits bench-micro bench-rows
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

# One metadata group at each power of ten from a million objects up to ROWS. It needs about 300 bytes for each in TMPDIR.
ROWS ?= 100000000
bench-rows: deps-build
	$(CARGO) bench --workspace --locked $(OPTIMIZED) --bench rows -- $(ROWS)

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
	$(if $(filter build,$(BUILD)),$(CARGO) test --release --locked,$(CARGO_DEV) test) --quiet --package cairn-source-checks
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
	@scripts/build-old-release e72f1aa5 >/dev/null
