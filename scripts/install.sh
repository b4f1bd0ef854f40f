#!/bin/sh
# Installs the release build: install.sh PREFIX [DESTDIR]. Called by `make install` and `make package`.
set -eu
umask 022
source=$(dirname "$0")/..
prefix=${1%/}
root=${2:-}$prefix
hay=${CARGO_TARGET_DIR:-$source/target}/release/hay
# package.sh sets HAY_EMULATOR for a cross-build.
run_hay() { ${HAY_EMULATOR:-} "$hay" "$@"; }

case $1 in
    /*) ;;
    *) echo "PREFIX must be an absolute path, as in PREFIX=\$HOME/.local (got '$1')" >&2; exit 2 ;;
esac
[ -x "$hay" ] || { echo "$hay is missing: run 'make build' first, without sudo" >&2; exit 1; }
sh "$source/scripts/check-portable.sh" "$hay"
if ! mkdir -p "$root/bin" 2>/dev/null || [ ! -w "$root/bin" ]; then
    echo "$root/bin is not writable: run 'sudo make install', or 'make install PREFIX=\$HOME/.local'" >&2
    exit 1
fi

# `install` replaces the file instead of writing into it, so a running server is not disturbed.
install -s "$hay" "$root/bin/hay"

share=$root/share
mkdir -p "$share/bash-completion/completions" "$share/zsh/vendor-completions" "$share/fish/vendor_completions.d"
run_hay man-pages "$share/man/man1"
run_hay completions bash >"$share/bash-completion/completions/hay"
run_hay completions zsh >"$share/zsh/vendor-completions/_hay"
run_hay completions fish >"$share/fish/vendor_completions.d/hay.fish"

install -D -m 644 -t "$share/doc/haystore" "$source/README.md" "$source/LICENSE"
install -D -m 644 -t "$share/doc/haystore/examples" "$source"/deploy/*.toml "$source/deploy/alerts.yaml" \
    "$source/deploy/helm/haystore/files/dashboard.json" "$source/deploy/systemd/mirror.env"
install -D -m 644 "$source/deploy/systemd/haystore.default" "$share/doc/haystore/examples/haystore.default"
install -D -m 644 "$source/deploy/systemd/haystore.sysusers" "$root/lib/sysusers.d/haystore.conf"
mkdir -p "$root/lib/systemd/system"
# sed would interpret these characters in the replacement.
binary=$(printf '%s' "$prefix/bin/hay" | sed 's/[&|\\]/\\&/g')
for unit in haystore.service haystore@.service haystore-mirror@.service; do
    sed "s|/usr/bin/hay|\"$binary\"|" "$source/deploy/systemd/$unit" >"$root/lib/systemd/system/$unit"
done
drop_in=haystore@volume-server.service.d/dir.conf
install -D -m 644 "$source/deploy/systemd/$drop_in" "$root/lib/systemd/system/$drop_in"
echo "Installed $(run_hay --version) as $root/bin/hay"
