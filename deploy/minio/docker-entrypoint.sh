#!/bin/sh
# The entry point of the drop-in image. Compose files name this path, and may omit the word `minio`.
case ${1-} in
    minio | hay) exec "$@" ;;
    *) exec minio "$@" ;;
esac
