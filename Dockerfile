# The image has only the static program, its licences, and CAs. `hack/image.sh` makes the same image without a container engine. Both use hack/static.sh.
#
#   docker buildx build --platform linux/amd64,linux/arm64 --build-arg REVISION="$(git rev-parse HEAD)" -t leasewarden .

# The compiler runs on your own processor, because emulation is slow.
FROM --platform=$BUILDPLATFORM rust:1.100-bookworm AS build
WORKDIR /build
RUN cargo install --locked cargo-auditable@0.7.7
ARG TARGETARCH
RUN if [ "$TARGETARCH" != "$(dpkg --print-architecture)" ]; then \
      case $TARGETARCH in amd64) cpu=x86_64 ;; arm64) cpu=aarch64 ;; *) echo "cannot cross-compile for $TARGETARCH: use amd64 or arm64"; exit 1 ;; esac \
      && apt-get update && apt-get install --yes --no-install-recommends "crossbuild-essential-$TARGETARCH" && rm -rf /var/lib/apt/lists/* \
      && rustup target add "$cpu-unknown-linux-gnu" && echo "$cpu-unknown-linux-gnu" >/rust-target; \
    else rustc --print host-tuple >/rust-target; fi
ENV CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=x86_64-linux-gnu-gcc \
    CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
COPY . .
ARG REVISION=unknown
# Cargo runs a compiler on each processor. Fewer need less memory.
ARG CARGO_BUILD_JOBS=default
# The caches keep the dependencies, and parallel builds take turns. Cargo only compares timestamps, so without `touch`, an older checkout
# would get the program of the previous build.
RUN --mount=type=cache,id=leasewarden-registry,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=leasewarden-target,target=/build/target,sharing=locked \
    touch src/lib.rs && CARGO_BUILD_TARGET=$(cat /rust-target) LEASEWARDEN_REVISION=$REVISION hack/static.sh /out

FROM scratch
# Keep this step first. Otherwise, buildah 1.28 reuses a cached step of another platform, and the image names the wrong processor.
COPY --from=build /out/leasewarden /usr/local/bin/leasewarden
ARG VERSION=0.1.7
ARG REVISION=unknown
LABEL org.opencontainers.image.title="leasewarden" \
      org.opencontainers.image.description="Leader election and locks for services on Kubernetes" \
      org.opencontainers.image.source="https://github.com/leasewarden/leasewarden" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION"
COPY --from=build /out/LICENSE /out/THIRD-PARTY-NOTICES.txt /usr/share/doc/leasewarden/
# For a hosted Redis.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
# Use a number, because the kubelet cannot tell whether a name is root.
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/leasewarden"]
