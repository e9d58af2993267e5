# Builds and publishes a release when a tag such as v1.2.3 is pushed. It needs no secrets or settings: see docs/dev/releasing.md.
name: Release

on:
  push:
    tags: ["v*"]

# Each job gets only what it needs.
permissions: {}

# With this line, a step also fails if a command before a pipe fails.
defaults:
  run:
    shell: bash

jobs:
  linux:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    permissions:
      contents: read
    strategy:
      matrix:
        # Only one job uploads the files that both build. The download would corrupt two files with the same name.
        include:
          - { runner: ubuntu-24.04, files: "*" }
          - { runner: ubuntu-24.04-arm, files: "*linux*" }
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
      - name: Check that the tag is the version, and that the changelog has it
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml && hack/notes.sh
      - uses: ./.github/actions/setup
        with:
          tests: "false"
      - run: make dist dist-check
      - uses: actions/upload-artifact@v7.0.1
        with:
          name: dist-linux-${{ runner.arch }}
          path: target/dist/${{ matrix.files }}
          if-no-files-found: error

  desktop:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    permissions:
      contents: read
    strategy:
      matrix:
        # The tar of macOS can take a new binary for a sparse file, and corrupt it.
        include:
          - { runner: macos-15, platform: darwin-arm64, program: leasewarden, tar: gtar, python: python3 }
          - { runner: macos-15-intel, platform: darwin-amd64, program: leasewarden, tar: gtar, python: python3 }
          - { runner: windows-2025, platform: windows-amd64, program: leasewarden.exe, tar: tar, python: python }
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: cargo build --locked --profile lto -p leasewarden --no-default-features --features cli --bin leasewarden
        env:
          # So that users need no Visual C++ runtime.
          CARGO_TARGET_X86_64_PC_WINDOWS_MSVC_RUSTFLAGS: -C target-feature=+crt-static
      - name: Pack the program
        env:
          PLATFORM: ${{ matrix.platform }}
          PROGRAM: ${{ matrix.program }}
          PYTHON: ${{ matrix.python }}
          TAR: ${{ matrix.tar }}
        run: |
          mkdir dist
          "$PYTHON" hack/notices.py .
          "$TAR" -czf "dist/leasewarden-${GITHUB_REF_NAME#v}-$PLATFORM.tar.gz" LICENSE THIRD-PARTY-NOTICES.txt -C target/lto "$PROGRAM"
      - name: Check the archive
        run: |
          mkdir unpacked
          tar -xzf dist/*.tar.gz -C unpacked
          unpacked/leasewarden --version | grep -Fx "leasewarden ${GITHUB_REF_NAME#v}"
          hack/notices-check.sh unpacked "$(rustc --print host-tuple)"
      - uses: actions/upload-artifact@v7.0.1
        with:
          name: dist-${{ matrix.platform }}
          path: dist
          if-no-files-found: error

  # Pushes the image and the chart to ghcr.io/OWNER, and signs them.
  registry:
    needs: [linux, desktop]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      packages: write
      id-token: write
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7.0.0
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/download-artifact@v8.0.1
        with:
          pattern: dist-*
          path: target/dist
          merge-multiple: true
      - uses: sigstore/cosign-installer@v4.1.2
      - name: Push and sign
        env:
          PASSWORD: ${{ github.token }}
        run: |
          cosign login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$PASSWORD"
          hack/publish.sh target/dist | tee pushed
          xargs -n 1 cosign sign --yes <pushed

  github:
    needs: registry
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8.0.1
        with:
          pattern: dist-*
          path: target/dist
          merge-multiple: true
      # So far, the checksums and the manifest for krew cover only one platform.
      - run: hack/dist.sh --index target/dist
      - name: Attest where the files come from
        # GitHub offers this for private repositories only to enterprises.
        if: ${{ !github.event.repository.private }}
        uses: actions/attest@v4.1.1
        with:
          subject-path: target/dist/*
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: hack/notes.sh | gh release create "$GITHUB_REF_NAME" --verify-tag --title "$GITHUB_REF_NAME" --notes-file - target/dist/*

  # Only the owner of the crate can publish it. crates.io trusts this workflow, so there is no password.
  crate:
    needs: github
    if: vars.PUBLISH_CRATE == 'true'
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
      - uses: rust-lang/crates-io-auth-action@v1.0.4
        id: crates-io
      - run: cargo publish --locked -p leasewarden
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.crates-io.outputs.token }}
          K8S_OPENAPI_ENABLED_VERSION: "1.33"
