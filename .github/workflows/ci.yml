name: CI

on:
  push:
    branches: [main]
  pull_request:
  # New advisories, and new versions of the dependencies.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

jobs:
  all:
    name: .ci/run, with the advisories
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # The programs of the released commits are compiled too.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run
        env:
          FENCELOCK_ADVISORIES: 1

  minimum-rust:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - run: cargo check --locked --package lock-cli --features fred,fencelock/blocking,fencelock/macros,fencelock/memory,fencelock/postgres-sqlx-0_8

  systems:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    steps:
      - uses: actions/checkout@v4
      - run: cargo build --locked --package lock-cli
      - run: cargo run --locked --example quickstart
      - run: cargo test --locked --package lock-memory --package lock-record
