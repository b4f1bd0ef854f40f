#!/bin/sh
# Checks the tools of a build. As root it installs the missing system packages; otherwise it prints the command.
# It does nothing if everything is present.
#
#   setup.sh packages    Rust and the C++ tools
#   setup.sh             also RocksDB's static library
#   setup.sh lints       `packages`, clippy and rustfmt
#   setup.sh tests       `lints`, the other linters, and the programs that `make test-all` starts
#   setup.sh soak        `faults`, and Java and Maven for the S3 clients that only `make release-check` runs
#   setup.sh faults      `packages`, and the network tools of `make test-faults`
#   setup.sh arm64       `packages`, the cross-compiler and the emulator
#   setup.sh bench       only the programs that `make bench` runs
set -eu
cd "$(dirname "$0")/.."
[ "$(uname -s)" = Linux ] || { echo "Haystore builds only on Linux: use a virtual machine or a container" >&2; exit 1; }
. scripts/common.sh
mode=${1:-build}
# An ordinary user's PATH may lack the servers.
PATH=$PATH:/usr/sbin:/sbin

# is_at_least WANTED FOUND: compares two lines that differ first in a version.
is_at_least() { printf '%s\n' "$1" "$2" | sort --version-sort --check=quiet; }

check_rust() {
    wanted=$(sed -n 's/^rust-version = "\(.*\)".*/\1/p' Cargo.toml)
    if ! cargo --version >/dev/null 2>&1 || ! found=$(rustc --version); then
        fail "Rust is missing: install version $wanted or later (https://rustup.rs)"
    fi
    is_at_least "rustc $wanted.0" "$found" ||
        fail "Haystore needs Rust $wanted or later, but this is $found: run 'rustup update', or see https://rustup.rs"
    # This setting moves the binary, and no variable or flag cancels it.
    if setting=$(RUSTC_BOOTSTRAP=1 cargo -Zunstable-options config get build.target --show-origin 2>/dev/null); then
        fail "make builds only for this machine: use plain cargo, or remove this setting: $setting"
    fi
}

any_exists() {
    for path; do
        [ ! -e "$path" ] || return 0
    done
    return 1
}

# bindgen loads libclang from one of these directories, and needs the C headers that come with it.
has_libclang() {
    if [ -n "${LIBCLANG_PATH:-}" ]; then
        any_exists "$LIBCLANG_PATH"/libclang.so* "$LIBCLANG_PATH"/libclang-[0-9]*.so* || [ -f "$LIBCLANG_PATH" ]
        return
    fi
    for directory in "$(llvm-config --libdir)" /usr/lib* /usr/lib*/llvm*/lib* /usr/lib*/llvm/*/lib* /usr/local/lib*; do
        any_exists "$directory"/libclang.so* "$directory"/libclang-[0-9]*.so* || continue
        any_exists "$directory"/clang/*/include/stddef.h /usr/lib/clang/*/include/stddef.h && return
    done
    return 1
}

# Debian keeps PostgreSQL's server programs off the PATH.
has_postgres() { command -v initdb || any_exists /usr/lib/postgresql/*/bin/initdb; }

# compiles SOURCE
compiles() { echo "$1" | g++ -std=c++20 -fsyntax-only -x c++ -; }

debian=""
fedora=""
# need DEBIAN_PACKAGE FEDORA_PACKAGE COMMAND...: the package is missing unless the command succeeds.
need() {
    if ! (shift 2 && "$@") >/dev/null 2>&1; then
        debian="$debian $1"
        fedora="$fedora $2"
    fi
}

install_packages() {
    with_dnf="dnf install -y$fedora"
    with_apt="apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends$debian"
    case $debian in
        *postgresql*)
            # The package would create and start a database. The tests need only its programs.
            common=/etc/postgresql-common
            with_apt="mkdir -p $common && { [ -e $common/createcluster.conf ] || echo create_main_cluster = false >$common/createcluster.conf; } && $with_apt -o Dpkg::Options::=--force-confold"
            ;;
    esac
    case $debian in
        # The package starts a web server. The tests need only its program.
        *nginx*) with_apt="$with_apt && update-rc.d nginx disable && invoke-rc.d nginx stop" ;;
    esac
    if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
        echo "Installing system packages:$debian"
        output=$(sh -c "$with_apt" 2>&1) || fail "$output"
    elif [ "$(id -u)" = 0 ] && command -v dnf >/dev/null; then
        echo "Installing system packages:$fedora"
        output=$(sh -c "$with_dnf" 2>&1) || fail "$output"
    else
        echo "Some system packages are missing. Install them, and run this command again." >&2
        echo "  Debian, Ubuntu:  sudo sh -c '$with_apt'" >&2
        fail "  Fedora:          sudo $with_dnf"
    fi
}

if [ "$mode" = bench ]; then
    need wrk wrk command -v wrk
    need rsync rsync test -x /usr/bin/rsync
    need python3 python3 command -v python3
    need iproute2 iproute command -v ip
    need fuse3 fuse3 command -v fusermount3
else
    check_rust
    [ -z "${LIBCLANG_PATH:-}" ] || has_libclang || fail "LIBCLANG_PATH=$LIBCLANG_PATH has no libclang: correct or unset it"
    need g++ gcc-c++ command -v g++
    # LevelDB is built with cmake.
    need cmake cmake cmake --version
    need libclang-dev clang-devel has_libclang
    # Small container images lack these.
    need util-linux util-linux command -v flock
    need diffutils diffutils command -v diff
    need findutils findutils command -v find
    need mawk gawk command -v awk
    need tar tar command -v tar
fi
if [ "$mode" = arm64 ]; then
    need g++-aarch64-linux-gnu gcc-c++-aarch64-linux-gnu command -v aarch64-linux-gnu-g++
    need qemu-user qemu-user command -v qemu-aarch64
    need dpkg-dev dpkg-dev command -v dpkg-shlibdeps
fi
if [ "$mode" = tests ] || [ "$mode" = soak ] || [ "$mode" = bench ]; then
    need nginx nginx command -v nginx
    need postgresql postgresql-server has_postgres
fi
if [ "$mode" = tests ]; then
    need curl curl command -v curl
    need shellcheck ShellCheck command -v shellcheck
    need pgbouncer pgbouncer command -v pgbouncer
    # Tests of a full disk create a small file system.
    need e2fsprogs e2fsprogs command -v mkfs.ext4
    need btrfs-progs btrfs-progs command -v mkfs.btrfs
    need mount util-linux command -v mount
    # Downloads are tested on file systems that ignore case.
    need ntfs-3g "ntfs-3g ntfsprogs" command -v mkntfs
    need exfatprogs exfatprogs command -v mkfs.exfat
    # Fedora has no package of this driver.
    need exfat-fuse "" sh -c 'command -v dnf || command -v mount.exfat-fuse'
    need python3-venv python3 python3 -c 'import venv, ensurepip'
    # The Helm chart's tests parse its output.
    need python3-yaml python3-pyyaml /usr/bin/python3 -c 'import yaml'
    # Tests extract archives with these readers.
    need unzip unzip command -v unzip
    need libarchive-tools bsdtar command -v bsdtar
    # The S3 tests make a certificate, and mount a bucket.
    need openssl openssl command -v openssl
    need fuse3 fuse3 command -v fusermount3
    # Tests run these on a mount.
    need git git command -v git
    need rsync rsync command -v rsync
    # The migration guide uses it.
    need jq jq command -v jq
    need chromium chromium sh -c 'command -v chromium || command -v chromium-browser'
    need chromium-driver chromedriver command -v chromedriver
    # Tests of old data run servers with a shifted clock.
    need faketime libfaketime faketime -m -f +0 true
fi
if [ "$mode" = soak ]; then
    need default-jdk-headless java-devel command -v javac
    need maven maven command -v mvn
    # pjdfstest links with it.
    need libacl1-dev libacl-devel compiles '#include <sys/acl.h>'
fi
if [ "$mode" = faults ] || [ "$mode" = soak ]; then
    need iproute2 iproute command -v ip
    need nftables nftables command -v nft
    need util-linux util-linux command -v setpriv
fi
[ -z "$debian" ] || install_packages
[ "$mode" != bench ] || exit 0

compiles 'enum class E { a }; using enum E;' 2>/dev/null ||
    fail "RocksDB needs C++20, which g++ $(g++ -dumpfullversion) lacks: install g++ 11 or later"
found=$(cmake --version | head -n 1)
is_at_least "cmake version 3.22.0" "$found" || fail "LevelDB cannot be built with $found: install CMake 3.22 or later"
sh scripts/rocksdb.sh link
[ "$mode" != build ] || sh scripts/rocksdb.sh static
[ "$mode" = lints ] || [ "$mode" = tests ] || exit 0

# rust_component COMPONENT SUBCOMMAND
rust_component() {
    cargo "$2" --version >/dev/null 2>&1 || rustup component add "$1" ||
        fail "cargo $2 is missing: install $1 for this Rust toolchain"
}
rust_component clippy clippy
rust_component rustfmt fmt
[ "$mode" = tests ] || exit 0

found=$(python3 --version)
is_at_least "Python 3.15.0" "$found" || fail "The tests need Python 3.15 or later, but python3 is $found: install a newer one"
# ruff and mypy check the Python files. pytest runs the S3 tests. Django is their OpenID Connect provider.
# The rest are clients that tests use.
set -- ruff==0.17.9 mypy==2.5.0 pytest==9.2.0 pytest-timeout==2.4.0 tuspy==1.5.0 requests==2.34.2 \
    boto3==1.45.15 botocore==1.45.15 pyarrow==27.0.0 deltalake==1.8.0 \
    pyiceberg==0.12.0 sqlalchemy==2.1.11 obstore==0.12.1 \
    urllib3==2.8.1 fsspec==2027.1.0 pandas==3.1.2 flit_core==4.2.0 filelock==4.7.0 \
    django==6.1.4 django-oauth-toolkit==3.4.2 oauthlib==4.0.1 h2==4.4.1
python=$cache/python-$(echo "$(python3 --version) $*" | sha256sum | cut -c1-12)
exec 9>"$python.lock"
flock 9
if [ ! -f "$python/complete" ]; then
    echo "Installing $* into $python"
    python3 -m venv --clear "$python"
    "$python/bin/pip" install --quiet --disable-pip-version-check "$@"
    touch "$python/complete"
fi
ln -sfn "$python" .cache/python
