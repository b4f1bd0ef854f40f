#!/bin/sh
# Installs what the test cluster of `make test-kubernetes` needs: a container runtime and network tools from Debian,
# and Kubernetes from conda-forge into the build cache. It starts and enables no service, and does nothing if
# everything is present.
set -eu
cd "$(dirname "$0")/.."
cache=${HAY_BUILD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/haystore}
mkdir -p "$cache" .cache
PATH=$PATH:/usr/sbin:/sbin

packages=""
# need PACKAGE COMMAND...: installs PACKAGE unless COMMAND succeeds.
need() {
    package=$1
    shift
    "$@" >/dev/null 2>&1 || packages="$packages $package"
}
need buildah command -v buildah
need catatonit command -v catatonit
need conntrack command -v conntrack
need debootstrap command -v debootstrap
need iproute2 command -v ip
need iptables command -v iptables
need mount command -v mount
need openssl command -v openssl
need python3 command -v python3
need runc command -v runc
need tcpdump command -v tcpdump
if [ -n "$packages" ]; then
    install="apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends$packages"
    if [ "$(id -u)" != 0 ]; then
        echo "Missing packages:$packages. Install them with:" >&2
        echo "    sudo sh -c '$install'" >&2
        exit 1
    fi
    echo "Installing system packages:$packages"
    log=$(mktemp)
    sh -c "$install" >"$log" 2>&1 || { cat "$log" >&2; rm -f "$log"; exit 1; }
    rm -f "$log"
fi

# Installing these two packages would enable services, so they are only unpacked.
runtime=$cache/containerd
exec 9>"$runtime.lock"
flock 9
if [ ! -f "$runtime/complete" ]; then
    echo "Unpacking containerd and the CNI plugins into $runtime"
    rm -rf "$runtime"
    mkdir -p "$runtime/packages"
    (cd "$runtime/packages" && apt-get download -qq -o APT::Sandbox::User="$(id -un)" containerd containernetworking-plugins) \
        || { echo "cannot download containerd: run apt-get update, then run this again" >&2; exit 1; }
    for package in "$runtime"/packages/*.deb; do
        dpkg-deb --extract "$package" "$runtime"
    done
    rm -r "$runtime/packages"
    touch "$runtime/complete"
fi
ln -sfn "$runtime" .cache/containerd

version=1.34.3
set -- kubernetes-server=$version kubernetes-node=$version kubernetes-client=$version etcd=3.4.16 coredns=1.8.4
prefix=$cache/kubernetes-$(echo "$@" | sha256sum | cut -c1-12)
exec 9>"$prefix.lock"
flock 9
if [ ! -f "$prefix/complete" ]; then
    if ! command -v micromamba >/dev/null 2>&1; then
        echo "micromamba is missing: install it and run this again. It is needed to install Kubernetes." >&2
        exit 1
    fi
    echo "Installing Kubernetes $version into $prefix"
    rm -rf "$prefix"
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@"
    touch "$prefix/complete"
fi
ln -sfn "$prefix" .cache/kubernetes
