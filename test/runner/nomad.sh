#!/usr/bin/env bash
# Fetches Nomad from conda-forge, because Debian has no package of it: nomad.sh DIRECTORY
set -euo pipefail
directory=$1
if ! command -v micromamba >/dev/null; then
  echo 'Nomad comes from conda-forge, and micromamba, which fetches it, is not installed.' >&2
  exit 1
fi
micromamba create -y -q -r "$directory/conda" -p "$directory/conda/nomad" --override-channels -c conda-forge --no-deps 'nomad=1.11'
install -D "$directory/conda/nomad/bin/nomad" "$directory/bin/nomad"
rm -rf "$directory/conda"
