# Two commands: `make run` and `make test`. The rest is for those who build Haystore.

HTTP ?= 127.0.0.1:8080
DIR ?= ./data
ONCE ?=
CARGO = cargo --locked
# Most tests of the whole wait for processes: more of them than cores keep the machine at work.
TEST_THREADS ?= $(shell n=$$(nproc 2>/dev/null || echo 2); [ $$n -gt 6 ] && echo $$n || echo 6)

CLUSTER_DIR ?= ./cluster

.PHONY: help run cluster test soak build setup setup-tests lint fmt deny

help: ## This list
	@sed -n 's/^\([a-z-]*\):.*## /  make \1\t/p' Makefile

run: build ## Build, start a server on ./data, store and read back a real folder, keep serving
	@HTTP='$(HTTP)' DIR='$(DIR)' ONCE='$(ONCE)' sh scripts/run.sh

cluster: build ## Build, start a cluster of processes on loopback, store and read back a real folder, keep serving
	@DIR='$(CLUSTER_DIR)' ONCE='$(ONCE)' sh scripts/cluster.sh

test: setup-tests lint ## Everything that CI checks
# All at once, `hay` among it, so that both cores have work while the largest crate is compiled.
	$(CARGO) build --release --workspace --lib --bins --tests
	RUST_TEST_THREADS=$(TEST_THREADS) $(CARGO) test --release --workspace

soak: setup-tests build ## The same tests with their whole number of rounds, and the timing statistics
	HAY_SOAK=1 $(CARGO) test --release -p hay-tests -- --nocapture
	HAY_SOAK=1 $(CARGO) test --release -p hay-simulation -- --nocapture
	HAY_SOAK=1 HAY_STEPS=3 HAY_SEEDS=100000 HAY_NEEDLES=10000000 $(CARGO) test --release -p hay-volume-server -- --nocapture --test-threads=1

build: setup ## target/release/hay
	@[ -d target/release/deps ] || echo "First build: about 10 minutes on 2 cores."
	$(CARGO) build --release -p hay-cli

setup: ## System packages and RocksDB's static library
	@sh scripts/setup.sh

setup-tests:
	@sh scripts/setup.sh tests

lint: setup ## rustfmt and clippy, where the toolchain has them
	@if cargo fmt --version >/dev/null 2>&1; then cargo fmt --all --check; else echo "rustfmt is not there: not checked"; fi
	@if cargo clippy --version >/dev/null 2>&1; then $(CARGO) clippy --release --workspace --all-targets -- -D warnings; else echo "clippy is not there: not checked"; fi

fmt: ## Format the code
	cargo fmt --all

deny: ## Licences and advisories, by hand: needs cargo-deny
	cargo deny check
