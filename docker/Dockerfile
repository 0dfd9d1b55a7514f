# The image of Cairn. From the top of the repository:
#
#     docker build -f docker/Dockerfile -t cairn .
#
# It runs under any user: whoever runs it needs to own the data directory only. To put in a binary that was built
# elsewhere, for Debian 12 or newer, add `--target prebuilt`. The context is then the unpacked archive of `make dist`, or
# any directory with the binary as ./cairn.
#
# Cairn never changes the owner of existing data: it runs as that owner, even if that is root. With `--user`, it stays
# that user. Without capabilities it cannot switch users, so it warns, runs as user 0, and refuses another user's data.

FROM debian:bookworm-slim AS runtime
# The certificates are for event targets, identity providers and LDAP servers. curl is for health checks.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl && rm -rf /var/lib/apt/lists/*
# A new volume takes the mode of its mount point, so any user can write to a volume at one of these usual places.
RUN mkdir -m 1777 /data /data1 /data2 /data3 /data4 /data5 /data6 /data7 /data8 /export
VOLUME /data
# The programs of MinIO's image. They are scripts, because a file mounted over a link would replace cairn itself.
RUN cd /usr/bin \
    && for name in minio mc; do printf '#!/bin/sh\nexec cairn %s "$@"\n' $name >$name; chmod 755 $name; done \
    && cp minio docker-entrypoint.sh
# Under exactly this user and group, cairn prepares empty data directories and then becomes 10001:10001 with setpriv.
USER 0:10001
ENV CAIRN_IMAGE=1
# Only a default: a flag, CAIRN_LISTEN, MINIO_ADDRESS and the configuration file all override it.
ENV CAIRN_DEFAULT_LISTEN=:9000
EXPOSE 9000 9001
# The check follows the role, address and TLS setting of the running server.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["cairn", "health"]
ENTRYPOINT ["cairn"]
CMD ["server", "/data"]

# Without BuildKit, Docker runs every stage above the target, so these two must pass without ./cairn as well.
FROM debian:bookworm-slim AS context
COPY . /context
RUN mkdir -p /files/bin /files/share/doc/cairn && cd /context \
    && if [ -f cairn ]; then cp cairn /files/bin; else \
        printf '#!/bin/sh\necho "This image was built with --target prebuilt, but without ./cairn." >&2\nexit 1\n' \
            >/files/bin/cairn; fi \
    && chmod 755 /files/bin/cairn \
    && case "$(/files/bin/cairn version 2>/dev/null)" in *"quick build"*) \
        echo "./cairn is a quick build. Use the release build of 'make build'." >&2; exit 1 ;; esac \
    && find . -maxdepth 1 \( -name LICENSE -o -name THIRD-PARTY-NOTICES \) -exec cp {} /files/share/doc/cairn \;

FROM runtime AS prebuilt
COPY --from=context /files /usr/local

# The workspace reduced to what `cargo metadata` needs: the manifests, the lock file and empty crate roots.
# Source edits do not change the result, so the RocksDB layer below stays cached.
FROM debian:bookworm-slim AS manifests
WORKDIR /src
COPY . .
RUN find . -type f ! -name Cargo.toml ! -name Cargo.lock ! -name lib.rs ! -name main.rs -delete \
    && find . -type f -name '*.rs' -exec truncate --size 0 {} + \
    && find . -type d -empty -delete

FROM rust:1-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends clang libclang-dev python3 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY --from=manifests /src .
COPY scripts/build-rocksdb scripts/
RUN scripts/build-rocksdb
COPY . .
# The symbol table stays, so backtraces have function names.
RUN scripts/cargo build --release --locked && strip --strip-debug -o /cairn target/release/cairn
RUN scripts/make-notices THIRD-PARTY-NOTICES

FROM runtime
COPY --from=build /cairn /usr/local/bin/cairn
COPY --from=build /src/LICENSE /src/THIRD-PARTY-NOTICES /usr/local/share/doc/cairn/
