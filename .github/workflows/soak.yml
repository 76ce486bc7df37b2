name: Soak
on:
  schedule: [{ cron: '17 2 * * *' }]
  workflow_dispatch:
permissions: { contents: read }
jobs:
  full:
    uses: ./.github/workflows/full.yml
  soak:
    uses: ./.github/workflows/ci.yml
    with:
      command: OVERLAYD_TEST=required npm run test:soak -- --install
      minutes: 360
  # Each target runs for five minutes, and continues with the corpus of the night before.
  # After a fault, the uploaded logs contain its input.
  fuzz:
    uses: ./.github/workflows/ci.yml
    with:
      command: mkdir -p .cache && ln -s /kept .cache/fuzz && npm run fuzz
      logs: fuzz-logs
      keep: fuzz-corpus
  # Debian's archive, from which the suites take their engines, is behind Docker's own releases.
  newest-docker:
    uses: ./.github/workflows/ci.yml
    with:
      command: |
        set -e
        downloads=https://download.docker.com/linux/static/stable/x86_64
        archive=$(curl -fsS "$downloads/" | grep -oE 'docker-[0-9.]+[.]tgz' | sort -V | tail -n 1)
        curl -fsS "$downloads/$archive" | tar -xzC /opt
        DOCKER_DIST=/opt/docker OVERLAYD_TEST=required npm run test:full -- --install docker-newest
      logs: newest-docker-logs
  # The bundled libraries are devDependencies, so the audit omits nothing.
  audit:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - run: npm audit
