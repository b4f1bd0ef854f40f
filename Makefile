# `make help` lists the targets. CONTRIBUTING.md explains the build profiles and the test levels.

HTTP ?= 127.0.0.1:8080
S3 ?=
DIR ?= ./data
CLUSTER_DIR ?= ./cluster
ONCE ?=
PREFIX ?= /usr/local
DESTDIR ?=
IMAGE ?= haystore
PGO ?= 0
UPGRADE_FROM ?= 9ddc8927
FUZZ_SECONDS ?= 600
FUZZ_JOBS ?= 2
CARGO = cargo --locked
TARGET_DIR = $(or $(CARGO_TARGET_DIR),target)
INTEROP = HAY_COCKROACH='$(CURDIR)/.cache/cockroach/bin/cockroach' HAY_MINIO='$(CURDIR)/.cache/minio/bin/minio' HAY_VAULT='$(CURDIR)/.cache/vault/bin/vault'

.NOTPARALLEL:
.PHONY: help run cluster build build-quick build-static install package package-arm64 image image-minio publish book check check-client test test-all test-rest test-interop test-faults test-kubernetes test-upgrade release-check fuzz bench setup setup-tests setup-interop setup-bench lint lint-scripts lint-console fmt deny

help: ## List the targets
	@sed -n 's/^\([a-z0-9-]*\):.*## /  make \1\t/p' Makefile | expand -t 22

run: ## Start a server on ./data, store and read back a folder, and keep serving
	@HTTP='$(HTTP)' S3='$(S3)' DIR='$(DIR)' ONCE='$(ONCE)' sh scripts/run.sh

cluster: ## Start a cluster on loopback, store and read back a folder, and keep serving
	@DIR='$(CLUSTER_DIR)' ONCE='$(ONCE)' sh scripts/cluster.sh

build: ## Build target/release/hay, fully optimised [PGO=1 adds profile-guided optimisation]
	@bash $(if $(filter-out 0,$(PGO)),scripts/build-pgo.sh,scripts/build.sh release)

build-quick:
	@bash scripts/build.sh quick

build-static:
	@bash scripts/build.sh static

# A finished build is not repeated as root: under sudo, root has neither the toolchain nor the caches.
install: $(if $(SUDO_USER),,build) ## Install hay, man pages, completions and systemd units under PREFIX
	@sh scripts/install.sh '$(PREFIX)' '$(DESTDIR)'

# As a prerequisite, the build would be skipped after another target had run it without PGO.
package: PGO = 1
# Only packages have a file of debug symbols. `make install` and the image strip them.
package package-arm64: export CARGO_PROFILE_RELEASE_DEBUG = line-tables-only
package: ## Write a tarball, a .deb and the debug symbols to target/package [PGO=0 is quicker]
	@command -v dpkg-shlibdeps >/dev/null || { echo "dpkg-shlibdeps is missing: install the package dpkg-dev" >&2; exit 1; }
	@$(MAKE) --no-print-directory build PGO='$(PGO)'
	@sh scripts/package.sh

package-arm64: setup-tests setup-interop $(if $(HAY_BINARY),,build-quick) ## Cross-build the ARM64 packages, and try them under qemu-user
	@sh scripts/build-arm64.sh
	@CARGO_TARGET_DIR="$(TARGET_DIR)/arm64/aarch64-unknown-linux-gnu" sh scripts/package.sh arm64
	@bash scripts/check-emulated.sh "$(TARGET_DIR)"/arm64/*/package/*.deb \
		"$(or $(HAY_BINARY),$(TARGET_DIR)/hay)" qemu-aarch64 -cpu cortex-a72 -L /usr/aarch64-linux-gnu

image: ## Build the container image from source, with podman, buildah or docker
	@sh scripts/image.sh --tag '$(IMAGE)'

image-minio: ## Build the variant of the image that replaces MinIO's
	@sh scripts/image.sh --variant minio --tag '$(IMAGE)-minio'

publish: ## Push the images and the Helm chart, and write all packages to target/publish: make publish REGISTRY=HOST/PATH
	@sh scripts/publish.sh

book: $(if $(HAY_BINARY),,build-quick) ## Build the manual with its generated reference in target/book, and check its links
	@sh scripts/book.sh

check: ## Test and lint one crate with few seeds: make check P=filer [T=FILTER]
	@sh scripts/check.sh '$(P)' '$(T)'

check-client: ## Build hay without the servers, and type-check that for macOS
	@sh scripts/check-client.sh

test: ## Run the core's unit tests and the main end-to-end tests, on the build of make run
	@bash scripts/test.sh short

test-all: setup-tests setup-interop test test-rest test-interop ## Run all lints and tests, as CI does

test-rest: lint-scripts ## Run the part of make test-all that is in neither make test nor make test-interop
	python3 -B -m unittest discover --quiet --start-directory bench/tests --top-level-directory .
	python3 -B -m unittest discover --quiet --start-directory scripts/release_check/tests --top-level-directory .
	python3 -B -m unittest discover --quiet --start-directory scripts/notices/tests --top-level-directory .
	@bash scripts/test.sh rest

test-interop: setup-tests setup-interop ## Test against MinIO, Vault, CockroachDB, oidc-provider, S3 clients and Helm, and lint the console
	@$(INTEROP) bash scripts/test.sh interop

test-faults: setup-tests $(if $(HAY_BINARY),,build-static) ## As root: test three machines with bad links and disks, and kills [T=roles|server|FAULT]
	@sh scripts/setup.sh faults
	@$(if $(HAY_OLD_BINARY),,$(if $(filter server grow%,$(or $(T),server)),sh scripts/build-commit.sh '$(UPGRADE_FROM)'))
	HAY_BINARY='$(or $(HAY_BINARY),$(TARGET_DIR)/quick/static/hay)' \
		.cache/python/bin/python -B -m pytest --quiet --capture=no --tb=short tests/system/machine_faults.py -k '$(T)'

test-kubernetes: setup-tests setup-interop $(if $(HAY_BINARY),,build) ## As root: test the image and the chart on real nodes [T=SCENARIO]
	@sh scripts/setup-kubernetes.sh
	@$(if $(filter csi,$(or $(T),csi)),sh scripts/setup-interop.sh csi-sidecars)
	$(if $(T),,python3 -B tests/kubernetes/rollouts.py)
	@mkdir -p target/kubernetes
	@sh scripts/image.sh --base debootstrap --binary '$(or $(HAY_BINARY),target/release/hay)' \
		$(if $(filter-out %/release/hay,$(HAY_BINARY)),--size-max 1000) --tag haystore:test --archive target/kubernetes/image.tar
	python3 -B tests/kubernetes/run.py target/kubernetes/cluster --image target/kubernetes/image.tar --scenarios $(T)

test-upgrade: setup-tests setup-interop $(if $(HAY_BINARY),,build-static) ## Upgrade a cluster of the previous release [UPGRADE_FROM=COMMIT T=rocksdb|postgres|distributed|peers|access]
	@$(if $(HAY_OLD_BINARY),,sh scripts/build-commit.sh '$(UPGRADE_FROM)')
	HAY_BINARY='$(or $(HAY_BINARY),$(TARGET_DIR)/quick/static/hay)' \
		.cache/python/bin/python -B -m pytest --quiet --capture=no --tb=short tests/system/upgrade.py tests/system/upgrade_access.py tests/system/upgrade_links.py -k '$(T)'

release-check: $(if $(filter 0,$(MINUTES)),,setup-tests setup-interop) ## Build the packages and continue their checks [MINUTES=60 T='UNIT…' PGO=0]
	@$(INTEROP) exec python3 -B -m scripts.release_check $(if $(MINUTES),--minutes '$(MINUTES)') --only '$(T)' \
		$(if $(HAY_BINARY),--binary '$(HAY_BINARY)')

fuzz: ## Fuzz each parser for ten minutes, two at a time [T=TARGET FUZZ_SECONDS=600 FUZZ_JOBS=2]
	@sh scripts/setup-interop.sh fuzz
	@sh scripts/fuzz.sh '$(FUZZ_SECONDS)' '$(FUZZ_JOBS)' $(T)

bench: setup-bench $(if $(HAY_BINARY),,build) ## Compare with SeaweedFS, MinIO, Garage, nginx and rsync [ROWS=… BASELINE=HAY BENCH_LARGE=1 BENCH_ARGS=--help]
	@python3 -B -m bench $(if $(HAY_BINARY),--hay '$(HAY_BINARY)') $(if $(BASELINE),--baseline '$(BASELINE)') \
		$(if $(ROWS),--rows $(ROWS)) $(if $(filter-out 0,$(BENCH_LARGE)),--large) $(BENCH_ARGS)

setup: ## Install system packages and build RocksDB's static library
	@sh scripts/setup.sh

setup-tests:
	@sh scripts/setup.sh tests

setup-interop:
	@sh scripts/setup-interop.sh
	@sh scripts/setup-node-provider.sh

setup-bench:
	@sh scripts/setup.sh bench
	@sh scripts/setup-interop.sh bench

lint: lint-scripts ## Run rustfmt, clippy, shellcheck, ruff and mypy
	cargo fmt --all --check
	$(CARGO) clippy --workspace --features hay-e2e/interop --all-targets -- -D warnings

lint-scripts: setup-tests
	shellcheck .ci/run scripts/*.sh tests/kubernetes/cluster/*.sh deploy/debian/post* deploy/debian/prerm deploy/minio/*
	rustfmt --check scripts/*.rs
	clippy-driver --edition 2024 -Dwarnings --emit=metadata --out-dir '$(TARGET_DIR)' scripts/can_listen.rs
	.cache/python/bin/ruff check --no-cache --quiet tests bench scripts clients examples
	.cache/python/bin/ruff format --no-cache --quiet --diff bench tests/system scripts clients examples
	.cache/python/bin/mypy --strict --no-error-summary --cache-dir target/mypy --exclude release_check/tests bench scripts
	.cache/python/bin/mypy --strict --no-error-summary --cache-dir target/mypy \
		--config-file clients/python/pyproject.toml clients/python/src examples/multi-tenant-service

lint-console: ## Run Prettier, ESLint and the TypeScript checker on the web console
	@sh scripts/setup-interop.sh console
	@sh scripts/lint-console.sh

fmt: ## Format the Rust code
	cargo fmt --all

deny: ## Check licences and advisories (needs cargo-deny)
	cargo deny check
