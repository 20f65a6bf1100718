name: Full run

on:
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:
  # Only the parts of the stores that it changes.
  pull_request:

permissions:
  contents: read
  pull-requests: read

jobs:
  parts:
    runs-on: ubuntu-latest
    outputs:
      names: ${{ steps.changed.outputs.changes || steps.all.outputs.names }}
    steps:
      - uses: actions/checkout@v4
      - id: all
        run: echo "names=$(.ci/run --list | cut -d':' -f1 | grep -vx gate | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"
      - id: changed
        if: github.event_name == 'pull_request'
        uses: dorny/paths-filter@v3
        with:
          filters: |
            redis: ['lock-{redis,redis-core,fred}/**']
            postgres: ['lock-postgres/**']
            mysql: ['lock-{mysql,record}/**']
            mongodb: ['lock-{mongodb,record}/**']
            etcd: ['lock-etcd/**']
            kubernetes: ['lock-{kubernetes,record}/**']
            buckets: ['lock-{object-store,record}/**']
            files: ['lock-{files,record}/**']
            library: ['lock-{core,macros}/**', 'tests/upgrade/**']

  full:
    needs: parts
    if: needs.parts.outputs.names != '[]'
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # The rolling upgrade and the step `packages` compile programs of the last release.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: taiki-e/install-action@nextest
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
      - run: .ci/run full ${{ matrix.part }}
        env:
          FENCELOCK_ADVISORIES: 1
