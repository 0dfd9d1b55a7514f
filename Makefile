# Two commands: `make run` and `make test`. Both build in the one release profile, and with the RocksDB that `scripts/cargo`
# compiles once.

# Outside the clone, so that another clone need not compile RocksDB again.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/cairn/target
VENV ?= $(HOME)/.cache/cairn/venv
CAIRN := $(CARGO_TARGET_DIR)/release/cairn
CARGO := scripts/cargo
DISKS ?= ./data/disk1 ./data/disk2 ./data/disk3

.PHONY: run build test test-rust test-clients fuzz deb dist book lint deps-build deps-faults deps-test

run: build
	$(CAIRN) server $(DISKS)

build: deps-build
	$(CARGO) build --release --workspace --locked

test: test-rust test-clients

# Generated inputs are the same in every run, so that a failure is due to the change. `make fuzz` tries new ones.
SEED ?= 1
test-rust: deps-build deps-faults
	CAIRN_FUZZ_SEED=$(SEED) PROPTEST_RNG_SEED=$(SEED) $(CARGO) test --release --workspace --locked

# With the binary of the Rust tests: these ask for more features of tokio than `build`, which would compile all again.
test-clients: deps-build deps-test
	$(CARGO) test --release --workspace --locked --no-run --test end_to_end
	CAIRN_BINARY=$(CAIRN) PATH="$(VENV)/bin:$$PATH" $(VENV)/bin/python -m pytest -q tests/clients

# See docs/performance.md. BENCH takes options of scripts/bench, such as "--suite full".
.PHONY: bench bench-compare bench-limits bench-micro
SERVERS ?= server cluster
bench: build
	scripts/bench $(CAIRN) $(SERVERS) $(BENCH)

bench-compare: build
	scripts/bench-compare "$(BASE)" $(BENCH)

bench-limits: build
	scripts/bench-limits $(CAIRN) $(LIMITS)

bench-micro: deps-build
	$(CARGO) bench --workspace --locked --bench micro -- --warm-up-time 0.5 --measurement-time 2 --sample-size 20

# The unit tests with new random inputs, and many more of them for the fuzz targets. CAIRN_FUZZ_SEED repeats a run.
INPUTS ?= 1000000
fuzz: deps-build
	CAIRN_FUZZ_INPUTS=$(INPUTS) $(CARGO) test --release --workspace --lib --bins --locked -- --nocapture

# A Debian package of the command with its service, in this directory.
deb: build
	scripts/make-deb $(CAIRN)

# An archive, the Debian package and their checksums, in ./dist.
dist: build
	scripts/make-dist $(CAIRN) dist

# The documentation as HTML, in ./book.
book:
	@VENV=$(VENV) scripts/install-docs-dependencies book
	PATH="$(VENV)-docs/bin:$$PATH" scripts/make-book book

lint: deps-build
	$(CARGO) fmt --all --check
	$(CARGO) clippy --release --workspace --all-targets --locked -- -D warnings
	$(CARGO) check --release --workspace --locked

deps-build:
	@scripts/install-build-dependencies

deps-faults:
	@scripts/install-fault-dependencies

deps-test:
	@VENV=$(VENV) scripts/install-test-dependencies
