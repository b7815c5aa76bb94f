name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Together, these jobs run the same checks as .ci/run.
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        arguments:
          - ""
          - more rest stress faults lockctl servers
          - more deploy released recipes orms
          - more scripts policy features packages benches plain
          - more crates slow
    steps:
      - uses: actions/checkout@v5
        with:
          # scripts/released builds the last release from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # Installs the toolchain of rust-toolchain.toml.
      - run: rustup toolchain install
      # A test of lockctl creates a user namespace, which Ubuntu 24.04 denies by default.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: scripts/test ${{ matrix.arguments }}

  platforms:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install
      - run: rustup target add aarch64-apple-darwin x86_64-pc-windows-msvc
      - run: scripts/downstream platforms

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install
      - run: scripts/setup policy
      - run: target/conda/cargo-deny/bin/cargo-deny check advisories

  # Users ignore our pinned toolchain and our lock file, so this finds an error with a new compiler or crate before they
  # do. `scripts/downstream newest` is the step `rust`, which .ci/run leaves out.
  next-rust:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        rust: [stable, beta]
    env:
      RUSTUP_TOOLCHAIN: ${{ matrix.rust }}
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: scripts/downstream newest
      - run: cargo test
