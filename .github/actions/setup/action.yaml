name: Set up
description: Installs Rust, Go and the programs for the tests, and restores what earlier runs have downloaded and built
inputs:
  rust:
    description: The version of Rust. Releases are built with the default
    default: "1.100"
  tests:
    description: Whether to prepare the machine for the tests
    default: "true"
  cache:
    description: The name of the cache. Jobs that install different programs need different names, because only the first one saves it
    default: ${{ github.job }}
runs:
  using: composite
  steps:
    - name: Install Rust
      shell: bash
      env:
        RUST: ${{ inputs.rust }}
      run: |
        rustup toolchain install "$RUST" --profile minimal --component clippy,rustfmt
        rustup default "$RUST"
    - uses: actions/setup-go@v7.0.0
      with:
        go-version: "1.27"
        cache: false
    # The API server, kubectl and the tools for the checks are installed only once for each list of versions.
    - uses: actions/cache@v6.1.0
      with:
        path: |
          ~/.cache/leasewarden
          ~/.cargo/registry/cache
          ~/.cargo/registry/index
        key: ${{ runner.os }}-${{ runner.arch }}-${{ inputs.cache }}.${{ hashFiles('hack/tools.sh', 'hack/released.sh', 'tools/controlplane/modules/**', 'tools/controlplane/src/versions.rs', 'Cargo.lock') }}
        restore-keys: ${{ runner.os }}-${{ runner.arch }}-${{ inputs.cache }}.
    # hack/tools.sh installs the servers with it.
    - uses: mamba-org/setup-micromamba@v3.2.1
      with:
        micromamba-version: 2.9.0-0
        init-shell: none
    - name: Install Python, Node.js and Java, which are too old on the runner
      shell: bash
      run: |
        hack/tools.sh python node mvn | xargs dirname >>"$GITHUB_PATH"
        echo JAVA_HOME= >>"$GITHUB_ENV"
    - name: Install programs for the tests
      if: inputs.tests == 'true'
      shell: bash
      # The builds need the space, and the test of network policies needs the module.
      run: |
        sudo rm -rf /usr/local/lib/android /usr/share/dotnet
        sudo modprobe br_netfilter
        sudo --preserve-env env "PATH=$PATH" bash .ci/run packages
    # Ubuntu's AppArmor denies user namespaces to ordinary users.
    - name: Allow Chromium its sandbox
      if: inputs.tests == 'true'
      shell: bash
      run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
