#!/bin/sh
# Checks the web console's formatting, lints and types. With `--write`, formats it first.
set -eu
cd "$(dirname "$0")/../gateway"
HAY_LINTERS=$(realpath ../.cache/linters)
PATH=$HAY_LINTERS/bin:$(realpath ../.cache/javascript)/bin:$PATH
export HAY_LINTERS PATH

mkdir -p ../target/console
python3 -B ../scripts/api_types.py >../target/console/api.d.ts
prettier --log-level warn "${1:---check}" console eslint.config.mjs
eslint --max-warnings 0 console eslint.config.mjs
tsc --project .
