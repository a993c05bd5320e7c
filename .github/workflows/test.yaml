name: test

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      # Some tiers create namespaces and act as other users.
      - run: sudo -E env "PATH=$PATH" "HOME=$HOME" .ci/run

  # The tier `timing` needs an idle machine, which a shared runner is not.
  tiers:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        tier: [long, faults, newest, backups, durable, imports, clients, monitoring, kubernetes, machines, release]
    # The tests of other people's clients and of Valkey's versions use the packages of Debian 12.
    container:
      image: rust:1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      - if: matrix.tier == 'kubernetes'
        uses: mamba-org/setup-micromamba@v2
      - run: scripts/test "$TIER"
        env:
          TIER: ${{ matrix.tier }}
      - if: failure()
        run: tar -czf logs.tar.gz -C target/tmp logs
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.tier }}
          path: logs.tar.gz

  release:
    if: github.ref_type == 'tag'
    needs: [ci, tiers]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: scripts/release
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: build/release
