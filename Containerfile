# The Haystore image. The default target compiles the checkout; the target `prebuilt` packages the files `hay` and
# THIRD-PARTY-NOTICES of the build context. scripts/image.sh runs either with podman, buildah or docker.

ARG BUILDER=docker.io/library/rust:1.100-bookworm
ARG BASE=docker.io/library/debian:12-slim
# `standard`, or `minio` for the drop-in mode (docs/guides/from-minio.md).
ARG VARIANT=standard

FROM ${BASE} AS base
ARG VARIANT
# Buckets, Vault, PostgreSQL and OpenID Connect issuers are verified with the system's CA certificates.
# To stay below 150 MB, the image drops what neither hay nor the chart's scripts use. dpkg's list stays accurate for scanners.
# MinIO's health checks run curl, which needs the TLS libraries.
RUN set -eu; \
    needed=ca-certificates; \
    unused="libgnutls30 libhogweed6 libidn2-0 libnettle8 libp11-kit0 libunistring2 libssl3"; \
    if [ "$VARIANT" = minio ]; then needed="$needed curl"; unused=""; fi; \
    if ! dpkg --status $needed >/dev/null 2>&1; then \
        apt-get update; \
        DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends $needed; \
        rm -rf /var/lib/apt/lists/*; \
    fi; \
    dpkg --purge --force-depends --force-remove-essential --force-remove-protected \
        apt libapt-pkg6.0 gpgv e2fsprogs libext2fs2 openssl $unused; \
    dpkg --purge --force-depends --force-remove-essential perl-base; \
    rm -rf /usr/lib/*/gconv /var/lib/dpkg/info/*.symbols /var/lib/dpkg/info/*.templates /var/cache/debconf

# Deleted files would remain in the base's layers.
FROM scratch AS runtime
COPY --from=base / /
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
# OpenShift runs the image as an arbitrary user in group 0, which therefore may write /data.
RUN set -eu; \
    groupadd --gid 10001 haystore; \
    useradd --uid 10001 --gid 10001 --no-log-init --home-dir /data --shell /usr/sbin/nologin haystore; \
    install -d -o 10001 -g 0 -m 770 /data
COPY LICENSE /usr/share/doc/haystore/LICENSE
ARG HAY_VERSION=unknown
ARG HAY_COMMIT=unknown
LABEL org.opencontainers.image.title="Haystore" \
      org.opencontainers.image.description="Distributed, content-addressed, multi-tenant file store" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${HAY_VERSION}" \
      org.opencontainers.image.revision="${HAY_COMMIT}"

FROM runtime AS runtime-standard
# Kubernetes can check runAsNonRoot only against a numeric user.
USER 10001:10001
# Client commands look for ./data/credentials.toml, so they need no flags in the server's container.
WORKDIR /
EXPOSE 8080
ENTRYPOINT ["hay"]
# --dir would override HAY_DIR, and ./data would follow a changed working directory out of the volume.
CMD ["server", "--default-dir", "/data", "--http", "0.0.0.0:8080", "--allow-plain-http"]

# Like MinIO's image, this one runs as root, because engines create a missing host directory for root.
FROM runtime AS runtime-minio
COPY deploy/minio/docker-entrypoint.sh deploy/minio/mc /usr/bin/
# The server points the link `store` at its data directory, whichever user runs it.
RUN set -eu; \
    chmod 755 /usr/bin/docker-entrypoint.sh /usr/bin/mc; \
    ln -s /usr/local/bin/hay /usr/bin/minio; \
    install -d -m 777 /var/lib/haystore; \
    ln -s /data/.haystore /var/lib/haystore/store
ENV HAY_STORE_LINK=/var/lib/haystore/store \
    HAY_CREDENTIALS=/var/lib/haystore/store/credentials.toml \
    MC_CONFIG_DIR=/tmp/.mc
# Files with these names take effect in MinIO's image without any setting.
ENV MINIO_ACCESS_KEY_FILE=access_key \
    MINIO_SECRET_KEY_FILE=secret_key \
    MINIO_KMS_SECRET_KEY_FILE=kms_master_key \
    MINIO_CONFIG_ENV_FILE=config.env
VOLUME /data
# Proxies such as Traefik choose the port by this line, so it omits the console.
EXPOSE 9000
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["server", "/data"]

FROM runtime-${VARIANT} AS prebuilt
COPY THIRD-PARTY-NOTICES /usr/share/doc/haystore/
COPY hay /usr/local/bin/hay
# A binary from another machine may need libraries that the base lacks.
RUN ["hay", "--version"]

FROM ${BUILDER} AS build
WORKDIR /src
COPY . .
ARG HAY_COMMIT=unknown
RUN HAY_COMMIT="${HAY_COMMIT}" make build && install -D -s target/release/hay /out/hay
RUN python3 -B -m scripts.notices >/out/THIRD-PARTY-NOTICES

FROM runtime-${VARIANT}
COPY --from=build /out/THIRD-PARTY-NOTICES /usr/share/doc/haystore/
COPY --from=build /out/hay /usr/local/bin/hay
