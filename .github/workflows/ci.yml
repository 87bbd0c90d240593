name: CI
on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  run:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # The releases are commits of the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      # The script installs its tools as root, and fails without them.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run

  macos:
    if: github.event_name != 'schedule'
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      # Some tests open hundreds of connections, and a shell of macOS may allow only 256 open files.
      - run: ulimit -n 4096 && cargo test --workspace

  oldest-rust:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 60
    env:
      # The same as `rust-version` in Cargo.toml.
      RUSTUP_TOOLCHAIN: "1.90"
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo test --workspace

  deep:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          # The rolling upgrade builds the last release from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      # With the results of the last night, this one begins with the stalest steps.
      - uses: actions/cache/restore@v4
        with:
          path: target/steps/*.json
          key: steps-${{ github.run_id }}
          restore-keys: steps-
      # The script installs its tools as root, and fails without them.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/deep --minutes 165
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: target/steps/*.json
          key: steps-${{ github.run_id }}
