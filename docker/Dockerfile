# The image of Cairn. From the top of the repository:
#
#     docker build -f docker/Dockerfile -t cairn .
#
# It runs under any user: whoever runs it needs to own the data directory only. To put in a binary that was built
# elsewhere, for Debian 12 or newer, copy it to ./cairn and add `--target prebuilt`.

FROM debian:bookworm-slim AS runtime
# The certificates are for event targets, identity providers and LDAP servers. curl is for health checks.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl && rm -rf /var/lib/apt/lists/*
# A new volume takes the mode of its mount point, so any user can write to a volume at one of these usual places.
RUN mkdir -m 1777 /data /data1 /data2 /data3 /data4 /data5 /data6 /data7 /data8 /export
VOLUME /data
USER 10001:10001
# Only a default: a flag, CAIRN_LISTEN, MINIO_ADDRESS and the configuration file all override it.
ENV CAIRN_DEFAULT_LISTEN=0.0.0.0:9000
EXPOSE 9000 9001
# For a gateway or a server without TLS (with it, https and --ca); a storage node is asked at http://127.0.0.1:9001/v1/health.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["cairn", "health", "http://127.0.0.1:9000/_cairn/health/ready"]
ENTRYPOINT ["cairn"]
CMD ["server", "/data"]

FROM runtime AS prebuilt
COPY cairn /usr/local/bin/cairn

# The workspace reduced to what `cargo metadata` needs: the manifests, the lock file and empty crate roots.
# Source edits do not change the result, so the RocksDB layer below stays cached.
FROM debian:bookworm-slim AS manifests
WORKDIR /src
COPY . .
RUN find . -type f ! -name Cargo.toml ! -name Cargo.lock ! -name lib.rs ! -name main.rs -delete \
    && find . -type f -name '*.rs' -exec truncate --size 0 {} + \
    && find . -type d -empty -delete

FROM rust:1-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends clang libclang-dev mold && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY --from=manifests /src .
COPY scripts/build-rocksdb scripts/
RUN scripts/build-rocksdb
COPY . .
# The symbol table stays, so backtraces have function names.
RUN scripts/cargo build --release --locked && strip --strip-debug -o /cairn target/release/cairn

FROM runtime
COPY --from=build /cairn /usr/local/bin/cairn
