#!/bin/sh
# Packs the release build as a tarball and a .deb, with the debug symbols in a separate file.
# `package.sh ARCHITECTURE` packs a cross-build for that Debian architecture, such as arm64.
set -eu
umask 022
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
hay=$target/release/hay
out=$target/package
architecture=${1:-$(dpkg --print-architecture)}
. scripts/architecture.sh

# `hay 0.1.0 (137d3f9a1b2c)`. The commit's time makes later builds of one version sort later for apt.
description=$($HAY_EMULATOR "$hay" --version)
commit=$(echo "$description" | sed 's/.*(\(.*\))$/\1/')
version=$(echo "$description" | cut -d ' ' -f 2)
if time=$(TZ=UTC git show -s --format=%cd --date=format-local:%Y%m%d%H%M%S "$commit" 2>/dev/null); then
    version=$version+$time.$commit
fi
name=haystore-$version-linux-$machine

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -B -m scripts.notices "$machine" >"$work/THIRD-PARTY-NOTICES"
rm -rf "$out"
mkdir -p "$out"
objcopy --only-keep-debug --compress-debug-sections "$hay" "$out/$name.debug"
chmod 644 "$out/$name.debug"

# stage PREFIX DESTDIR
stage() {
    sh scripts/install.sh "$1" "$2" >/dev/null
    cp "$work/THIRD-PARTY-NOTICES" "$2$1/share/doc/haystore/"
    objcopy --add-gnu-debuglink="$out/$name.debug" "$2$1/bin/hay"
}

stage /usr/local "$work/tarball"
mv "$work/tarball/usr/local" "$work/$name"
tar -czf "$out/$name.tar.gz" --owner=0 --group=0 --sort=name -C "$work" "$name"

deb=$work/deb
stage /usr "$deb"
gzip -9n "$deb"/usr/share/man/man1/*.1
mv "$deb/usr/share/doc/haystore/LICENSE" "$deb/usr/share/doc/haystore/copyright"
install -D -m 644 deploy/systemd/haystore.default "$deb/etc/default/haystore"
# Debian's own libraries come first, because a separately installed compiler's belong to no package.
# dpkg-shlibdeps insists on a source package's control file, but reads nothing from it.
mkdir "$work/debian"
touch "$work/debian/control"
libraries=$(cd "$work" && dpkg-shlibdeps -l"/usr/$system/lib" -l"/lib/$system" -O deb/usr/bin/hay 2>shlibdeps.log) \
    || { cat "$work/shlibdeps.log" >&2; exit 1; }
# The cross-compiler's libraries have other package names than those of the machine that installs the .deb.
libraries=$(echo "$libraries" | sed "s/-$architecture-cross//g; s/:$architecture//g")
size_kib=$(du -sk "$deb" | cut -f1)
install -D -t "$deb/DEBIAN" deploy/debian/postinst deploy/debian/prerm deploy/debian/postrm
echo /etc/default/haystore >"$deb/DEBIAN/conffiles"
cat >"$deb/DEBIAN/control" <<CONTROL
Package: haystore
Version: $version
Architecture: $architecture
Maintainer: The Haystore developers
Installed-Size: $size_kib
Depends: ${libraries#shlibs:Depends=}, passwd
Recommends: ca-certificates, fuse3
Section: net
Priority: optional
Description: distributed, content-addressed, multi-tenant file store
 The program hay runs a single server or any role of a cluster, and is the
 command-line client for files and administration.
CONTROL
dpkg-deb --root-owner-group -Zxz -z3 --build "$deb" "$out/haystore_${version}_$architecture.deb" >/dev/null

(cd "$out" && sha256sum haystore* >SHA256SUMS)
du -h "$out"/*
