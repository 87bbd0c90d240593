name: CI
on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  # Each release of Rust brings new lints, which would fail changes that have nothing to do with them.
  RUSTUP_TOOLCHAIN: "1.100.1"
jobs:
  run:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # The releases are commits of the history.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: Swatinem/rust-cache@v2
      - uses: mamba-org/setup-micromamba@v2
      # The script installs its tools as root, and fails without them.
      - run: .ci/as-root .ci/run
      - name: Let the cache read the builds of root
        if: always()
        run: sudo chown -R "$USER" . ~/.cargo

  macos:
    if: github.event_name != 'schedule'
    runs-on: macos-15
    timeout-minutes: 60
    env:
      # This job runs no lints, so it can try the newest compiler.
      RUSTUP_TOOLCHAIN: stable
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: Swatinem/rust-cache@v2
      - run: cargo test --workspace

  windows:
    if: github.event_name != 'schedule'
    runs-on: windows-2025
    timeout-minutes: 60
    env:
      # This job runs no lints, so it can try the newest compiler.
      RUSTUP_TOOLCHAIN: stable
    defaults:
      run:
        shell: pwsh
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install $env:RUSTUP_TOOLCHAIN --profile minimal
      - uses: Swatinem/rust-cache@v2
      - run: cargo build --locked --package slimcluster-cli
      - run: cargo run --locked --package counter -- demo
      - run: cargo test --locked --no-fail-fast

  deep:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          # The rolling upgrade builds the last release from the history.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy
      - uses: Swatinem/rust-cache@v2
      - uses: mamba-org/setup-micromamba@v2
      # With the results of the last night, this one begins with the stalest steps.
      - uses: actions/cache/restore@v4
        with:
          path: target/steps/*.json
          key: steps-${{ github.run_id }}
          restore-keys: steps-
      # The script installs its tools as root, and fails without them.
      - run: .ci/as-root .ci/deep --minutes 165
      - name: Let the cache read the builds of root
        if: always()
        run: sudo chown -R "$USER" . ~/.cargo
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: target/steps/*.json
          key: steps-${{ github.run_id }}

  platforms:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        step: [oldest-rust, macos, arm64, musl, msvc, wine]
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: .ci/as-root .ci/platforms ${{ matrix.step }}

  soak:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: Swatinem/rust-cache@v2
      - run: .ci/soak 60
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: failing-plan
          path: seed-*.toml

  endurance:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: Swatinem/rust-cache@v2
      - run: .ci/ordinary endure
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: endurance-logs
          path: /tmp/endure-*/*.log

  kubernetes:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    # The runner has Docker, kind and kubectl.
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: Swatinem/rust-cache@v2
      - run: .ci/kind start
      - run: DISPOSABLE_KUBERNETES=.ci/kind .ci/kubernetes

  # A new advisory can appear on any day, so this check is not part of the gate.
  advisories:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: mamba-org/setup-micromamba@v2
      - run: source .ci/functions && need_conda_program cargo-deny cargo-deny && cargo deny check advisories
