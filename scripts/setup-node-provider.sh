#!/bin/sh
# Installs npm's oidc-provider into the build cache, once for each lock file. It uses the Node.js that
# setup-interop.sh installs for the console's linters. To change the version, edit package.json and run
# `npm install --package-lock-only --omit-lockfile-registry-resolved` beside it.
set -eu
cd "$(dirname "$0")/.."
sources=tests/system/tools/node-provider
cache=${HAY_BUILD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/haystore}
prefix=$cache/node-provider-$(sha256sum <$sources/package-lock.json | cut -c1-12)
PATH=$PWD/.cache/javascript/bin:$PATH

mkdir -p "$prefix"
exec 9>"$prefix.lock"
flock 9
if [ ! -f "$prefix/complete" ]; then
    echo "Installing oidc-provider into $prefix"
    cp $sources/package.json $sources/package-lock.json "$prefix"
    (cd "$prefix" && npm ci --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel error)
    touch "$prefix/complete"
fi
ln -sfn "$prefix" .cache/node-provider
