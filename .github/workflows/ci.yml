# Runs .ci/run for every change. The other workflows call this one, also with other commands.
name: CI
on:
  push: { branches: [main] }
  pull_request:
  workflow_dispatch:
  workflow_call:
    inputs:
      command: { type: string, default: .ci/run }
      minutes: { type: number, default: 90 }
      logs: { type: string, default: logs }
permissions: { contents: read }
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes || 90 }}
    steps:
      # The tests build released commits from the history.
      - uses: actions/checkout@v5
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: mamba-org/setup-micromamba@v2
        with: { init-shell: none }
      - name: Unpack Debian 12 with Node.js 20
        run: |
          sudo mkdir /mnt/debian
          docker export "$(docker create node:20-bookworm)" | sudo tar -x --numeric-owner -C /mnt/debian
          sudo install "$(command -v micromamba)" /mnt/debian/usr/local/bin/
      # The runner's profiles apply by path, so they would also confine Debian's programs, such as tcpdump.
      - name: Unload the AppArmor profiles
        run: sudo aa-teardown || true
      - name: Run the tests
        env:
          COMMAND: ${{ inputs.command || '.ci/run' }}
        run: sudo .ci/in-root /mnt/debian sh -c "$COMMAND"
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: ${{ inputs.logs || 'logs' }}
          path: /mnt/debian/overlayd/.cache/logs
          include-hidden-files: true
