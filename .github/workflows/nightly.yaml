# Finds problems that arise without a change of ours, and tests other versions.
name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make advisories

  newest-kubernetes:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        version: ["1.36", "1.37"]
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # the released commits are built from the history
      - uses: ./.github/actions/setup
      - run: make test-all LEASEWARDEN_KUBERNETES=${{ matrix.version }}
        env:
          CI: "true"
      - uses: actions/upload-artifact@v7.0.1
        if: failure() || cancelled()
        with:
          name: soak-${{ matrix.version }}-${{ github.run_attempt }}
          path: target/soak
          if-no-files-found: ignore

  newest-dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # cargo cannot install from a shallow clone
      - uses: ./.github/actions/setup
      - run: make install-check

  # They have dependencies of their own, which would take minutes to compile for each change.
  rivals:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make lint-rivals
