#!/bin/sh
# Installs the programs that `make test-interop` runs into the build cache. `setup-interop.sh bench` installs
# those of `make bench` instead, `soak` the large clients that only `make release-check` runs, and `console` only the
# console's linters. `csi-sidecars` builds those of `make test-kubernetes`, and `fuzz` builds cargo-fuzz.
# `book` installs the tools of `make book`.
# `rust-source` copies the Rust compiler and adds the source of its standard library, for build-arm64.sh.
# This does nothing if they are present.
set -eu
cd "$(dirname "$0")/.."
. scripts/common.sh
mkdir -p "$cache" .cache
mode=${1:-}

# provide NAME PACKAGE VERSION [PACKAGE=VERSION...]: installs the packages, and links their prefix as .cache/NAME.
provide() {
    name=$1 package=$2 version=$3
    shift 3
    prefix=$cache/$name-$version
    exec 9>"$prefix.lock"
    flock 9
    # micromamba writes this record last, so an interrupted installation is repeated.
    if ! ls "$prefix/conda-meta/$package"-*.json >/dev/null 2>&1; then
        if ! command -v micromamba >/dev/null 2>&1; then
            echo "micromamba is missing: install it and run this again. It is needed to install $package." >&2
            exit 1
        fi
        echo "Installing $package $version into $prefix"
        rm -rf "$prefix"
        micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
            "$package=$version" "$@"
    fi
    ln -sfn "$prefix" ".cache/$name"
}

# provide_with NAME PINS COMMAND...: runs COMMAND to fill $prefix, once for each value of PINS, and links that
# directory as .cache/NAME.
provide_with() {
    name=$1
    prefix=$cache/$name-$(echo "$2" | sha256sum | cut -c1-12)
    shift 2
    exec 9>"$prefix.lock"
    flock 9
    if [ ! -f "$prefix/complete" ]; then
        echo "Installing $name into $prefix"
        rm -rf "$prefix"
        "$@"
        touch "$prefix/complete"
    fi
    ln -sfn "$prefix" ".cache/$name"
}

install_python_packages() {
    python3 -m venv "$prefix"
    "$prefix/bin/pip" install --quiet --disable-pip-version-check "$@"
}

install_node_packages() {
    PATH=$PWD/.cache/javascript/bin:$PATH npm install --global --prefix "$prefix" --ignore-scripts --no-audit --no-fund \
        --no-update-notifier --loglevel error "$@"
}

# Rotel's program links the library of a Python that is at most 3.13.
install_rotel() {
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge python=3.13 pip
    "$prefix/bin/pip" install --quiet --disable-pip-version-check --root-user-action ignore --no-deps "$1"
}

install_crates() {
    cargo install --quiet --locked --debug --root "$prefix" "$@"
}

install_jars() {
    mvn --batch-mode --quiet --strict-checksums --file "$1" -Dmaven.repo.local="$prefix/repository" \
        org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies -DoutputDirectory="$prefix/lib"
    rm -rf "$prefix/repository"
}

# `go install` refuses modules that replace dependencies. Without optimisation, the build is quicker.
build_go_program() {
    command -v go >/dev/null 2>&1 || { echo "go is missing: install Go 1.27 or later to build $name." >&2; exit 1; }
    go mod download "$1"
    CGO_ENABLED=0 go build -C "$(go env GOMODCACHE)/$1" -mod=readonly -buildvcs=false -gcflags='all=-N -l -dwarf=false' \
        -ldflags='-s -w' -o "$prefix/bin/$name" "./cmd/$name"
}

# provide_csi PROGRAM MODULE@VERSION
provide_csi() {
    provide_with "$1" "$2" build_go_program "github.com/kubernetes-csi/$2"
}

# Cargo looks for the source beside the compiler, and the installed toolchain is not ours to change.
install_rust_source() {
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge --no-deps \
        "rust-src=$(rustc --version | cut -d ' ' -f 2)"
    sysroot=$(rustc --print sysroot)
    cp -a "$sysroot/bin" "$sysroot/lib" "$prefix/"
}

if [ "$mode" = rust-source ]; then
    provide_with rust-source "$(rustc -vV)" install_rust_source
    exit
fi
if [ "$mode" = fuzz ]; then
    provide_with cargo-fuzz 0.13.2 install_crates cargo-fuzz@0.13.2
    exit
fi
if [ "$mode" = book ]; then
    provide book mdbook 0.5.2 mdbook-mermaid=0.17.0 lychee=0.23.0
    exit
fi
if [ "$mode" = csi-sidecars ]; then
    provide_csi csi-provisioner external-provisioner/v6@v6.4.1
    # The module's path lacks /v2, so Go knows its 2.x releases only by commit.
    provide_csi csi-node-driver-registrar node-driver-registrar@v1.3.1-0.20261123145223-94d9281501c9
    exit
fi
if [ "$mode" = soak ]; then
    provide_csi csi-sanity csi-test/v5@v5.6.0
    provide opentofu opentofu 1.11.5 terraform-provider-aws=6.46.0
    provide seaweedfs seaweedfs 4.18
    pom=tests/system/tools/pom.xml
    provide_with hadoop "$(cat $pom)" install_jars $pom
    set -- fsx@0.3.2 pjdfstest@0.2.2
    provide_with fs-suites "$*" install_crates "$@"
    exit
fi
if [ "$mode" != bench ]; then
    provide javascript nodejs 26.10.0
    set -- eslint@10.17.0 typescript@7.1.2 prettier@3.10.3
    provide_with linters "$*" install_node_packages "$@"
fi
[ "$mode" != console ] || exit 0
provide rclone rclone 1.73.3
provide minio minio-server 2025.01.20.14.49.07
provide mc minio-client 2025.08.13.08.35.41
provide duckdb duckdb-cli 1.5.1 duckdb-extension-httpfs=1.5.1
if [ "$mode" = bench ]; then
    provide seaweedfs seaweedfs 4.18
    provide garage garage 2.2.0
    set -- boto3==1.45.15 botocore==1.45.15 urllib3==2.8.1 fsspec==2027.1.0
    provide_with python-bench "$*" install_python_packages "$@"
    exit
fi
# Some tests need conda's RocksDB, so the next build must try again to install it.
rm -f "$cache"/rocksdb-*-conda.failed
provide cockroach go-cockroach 19.2.7
provide vault vault 2.0.1
provide helm kubernetes-helm 4.2.0
provide grpcurl grpcurl 1.9.3
provide awscli awscli 2.36.47
provide restic restic 0.18.1
provide s5cmd s5cmd 2.3.0
# An OpenTelemetry collector.
provide_with rotel 0.0.1a15 install_rotel rotel==0.0.1a15
# s3fs needs an older botocore than the one in .cache/python.
set -- s3fs==2027.1.0 fsspec==2027.1.0 aiobotocore==3.12.0 botocore==1.45.11 pyarrow==27.0.0 s3cmd==2.4.0
provide_with python-clients "$*" install_python_packages "$@"
# The generator is a Java program. The other packages are those that its Python client needs.
command -v java >/dev/null 2>&1 || provide java openjdk 25
set -- openapi-generator-cli==7.29.0 pydantic==2.14.4 python-dateutil==4.0.0 urllib3==2.8.1
provide_with openapi-generator "$*" install_python_packages "$@"
# The generator calls the API of TypeScript 5. The linters' TypeScript checks its output.
set -- openapi-typescript@7.13.0 typescript@5.9.3 openapi-fetch@0.17.0
provide_with openapi-typescript "$*" install_node_packages "$@"

# conda-forge's Prometheus has no promtool. Debian's package is only unpacked: installing it would start a server.
prefix=$cache/promtool
exec 9>"$prefix.lock"
flock 9
if [ ! -x "$prefix/bin/promtool" ]; then
    echo "Installing promtool into $prefix"
    rm -rf "$prefix"
    mkdir -p "$prefix/bin"
    if ! promtool=$(command -v promtool); then
        (
            cd "$prefix"
            # Debian 12 has promtool in the package prometheus. Later releases package it separately.
            apt-cache show prometheus >/dev/null 2>&1 || apt-get update -qq
            apt-get download -qq promtool 2>/dev/null || apt-get download -qq prometheus
            dpkg-deb --fsys-tarfile ./*.deb | tar -x ./usr/bin/promtool
            rm ./*.deb
        )
        promtool=$prefix/usr/bin/promtool
    fi
    ln -s "$promtool" "$prefix/bin/promtool"
fi
ln -sfn "$prefix" .cache/prometheus
