version: 2
updates:
  - package-ecosystem: github-actions
    directories: ["/", "/.github/actions/setup"]
    schedule:
      interval: monthly
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: monthly
    # Cargo.toml binds our users, so its requirements stay wide.
    versioning-strategy: lockfile-only
    groups:
      compatible:
        update-types: [minor, patch]
