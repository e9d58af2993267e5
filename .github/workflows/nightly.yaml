# Runs the checks that are too slow for each change, and finds problems that arise without a change of ours.
name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  release-check:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # the previous release is built from the history
      - uses: ./.github/actions/setup
      - run: sudo --preserve-env env "PATH=$PATH" make release-check
        env:
          CI: "true"
      # An ordinary user saves the cache, and could not read the wheels that root has built.
      - run: sudo chown -R "$USER" ~/.cache/leasewarden
      - uses: actions/upload-artifact@v7.0.1
        if: failure() || cancelled()
        with:
          name: soak-release-check-${{ github.run_attempt }}
          path: target/soak
          if-no-files-found: ignore

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: '"$(hack/tools.sh cargo-audit)" audit'

  # What a new user has today.
  newest-rust-and-crates:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          rust: stable
      - run: make --keep-going test-newest consumer install-check
        env:
          CI: "true"

  newest-kubernetes:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # the previous release is built from the history
      - uses: ./.github/actions/setup
      - run: make --keep-going test test-long test-release LEASEWARDEN_KUBERNETES=1.37
        env:
          CI: "true"
      - uses: actions/upload-artifact@v7.0.1
        if: failure() || cancelled()
        with:
          name: soak-1.37-${{ github.run_attempt }}
          path: target/soak
          if-no-files-found: ignore
