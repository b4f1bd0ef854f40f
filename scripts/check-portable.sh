#!/bin/sh
# Refuses to ship a binary that loads RocksDB from the build cache: check-portable.sh BINARY
command -v readelf >/dev/null || { echo "readelf is missing: install the package binutils" >&2; exit 1; }
if readelf --dynamic "$1" 2>/dev/null | grep -q 'PATH).*/rocksdb-[^/]*-conda/'; then
    echo "$1 is a quick build, which needs conda's RocksDB: use the binary of 'make build'" >&2
    exit 1
fi
