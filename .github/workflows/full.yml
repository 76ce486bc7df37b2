# Runs the full suite in three parts. The nightly and the release workflow call this one.
name: Full suite
on:
  workflow_call:
  workflow_dispatch:
permissions: { contents: read }
jobs:
  shard:
    strategy:
      fail-fast: false
      matrix: { shard: [1, 2, 3] }
    uses: ./.github/workflows/ci.yml
    with:
      command: OVERLAYD_TEST=required npm run test:full -- --install --shard ${{ matrix.shard }}/3
      logs: full-logs-${{ matrix.shard }}
