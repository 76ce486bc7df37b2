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
      # The name of a cache that keeps the directory /kept from run to run, also after a failure.
      keep: { type: string, default: '' }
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
      - name: Unpack Debian 12 with Node.js 26
        run: |
          sudo mkdir /mnt/debian
          docker export "$(docker create node:26-bookworm)" | sudo tar -x --numeric-owner -C /mnt/debian
          sudo install "$(command -v micromamba)" /mnt/debian/usr/local/bin/
      # The runner's profiles apply by path, so they would also confine Debian's programs, such as tcpdump.
      - name: Unload the AppArmor profiles
        run: sudo aa-teardown || true
      - if: inputs.keep
        uses: actions/cache/restore@v5
        with:
          path: kept
          key: ${{ inputs.keep }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: ${{ inputs.keep }}-
      - if: inputs.keep
        id: kept
        run: mkdir -p kept && sudo mv kept /mnt/debian/kept
      - name: Run the tests
        env:
          COMMAND: ${{ inputs.command || '.ci/run' }}
        run: sudo .ci/in-root /mnt/debian sh -c "$COMMAND"
      - if: always() && steps.kept.outcome == 'success'
        run: sudo mv /mnt/debian/kept kept && sudo chown -R "$USER" kept
      - if: always() && steps.kept.outcome == 'success'
        uses: actions/cache/save@v5
        with:
          path: kept
          key: ${{ inputs.keep }}-${{ github.run_id }}-${{ github.run_attempt }}
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: ${{ inputs.logs || 'logs' }}
          path: /mnt/debian/overlayd/.cache/logs
          include-hidden-files: true
