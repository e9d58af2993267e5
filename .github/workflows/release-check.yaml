# The checks that CI leaves out. The nightly and the release workflow call this one.
name: Release check

on:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  release-check:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # the released commits are built from the history
      - uses: ./.github/actions/setup
      - run: sudo --preserve-env env "PATH=$PATH" make release-check
        env:
          CI: "true"
      - uses: actions/upload-artifact@v7.0.1
        if: failure() || cancelled()
        with:
          name: soak-release-check-${{ github.run_attempt }}
          path: target/soak
          if-no-files-found: ignore
