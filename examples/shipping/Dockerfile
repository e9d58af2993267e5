# docker build --build-context leasewarden=../leasewarden --tag shipping:1 .

# The image that the chart runs.
ARG LEASEWARDEN_IMAGE=ghcr.io/leasewarden/leasewarden:0.1.7
FROM $LEASEWARDEN_IMAGE AS cli

# If you pin a version, it must not be older than the Rust that wrote your Cargo.lock.
FROM rust:1-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends rsync && rm -rf /var/lib/apt/lists/*
# Cargo needs only these parts of your clone.
COPY --from=leasewarden Cargo.toml /src/leasewarden/Cargo.toml
COPY --from=leasewarden examples /src/leasewarden/examples
COPY --from=leasewarden src /src/leasewarden/src
COPY --from=leasewarden tests /src/leasewarden/tests
COPY . /src/app
ARG TARGETARCH
# Cargo compares timestamps. rsync renews them for exactly those files that differ from the previous build, even in an older checkout.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=shipping-$TARGETARCH,target=/cache,sharing=locked \
    rsync --recursive --links --checksum --delete /src /cache \
    && cd /cache/src/app && cargo build --release --target-dir /cache/target \
    && cp /cache/target/release/shipping /usr/local/bin/

FROM debian:bookworm-slim
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates tini && rm -rf /var/lib/apt/lists/*
# For `kubectl exec`, to inspect and repair a stream from inside the cluster.
COPY --from=cli /usr/local/bin/leasewarden /usr/local/bin/
COPY --from=build /usr/local/bin/shipping /usr/local/bin/
# With runAsNonRoot, Kubernetes needs a numeric user.
USER 65532:65532
# A container's first process ignores SIGTERM until it has a handler. With tini, the signal also ends a program that is still starting.
ENTRYPOINT ["tini", "--", "/usr/local/bin/shipping"]
