# Runs the same targets as .ci/run, side by side. Also tests on macOS.
name: Checks

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  make:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - target: check
            command: make check
          - target: test
            command: make test
          - target: test-long
            command: make test-long test-1.18
          - target: e2e
            command: sudo --preserve-env env "PATH=$PATH" make e2e
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # the previous release is built from the history
      - uses: ./.github/actions/setup
        with:
          cache: ${{ matrix.target }}
      - run: ${{ matrix.command }}
        env:
          CI: "true"
      - uses: actions/upload-artifact@v7.0.1
        if: failure() || cancelled()
        with:
          name: soak-${{ matrix.target }}-${{ github.run_attempt }}
          path: target/soak
          if-no-files-found: ignore

  # The helpers that start servers need Linux, so this runs the tests that need none.
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: CI=false make demo test
