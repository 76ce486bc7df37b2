#!/usr/bin/env bash
# pin-node.sh: moves the first version in node.sha256, that of the packages, to the newest release of its
# line. The other pins stay, because tests need these releases.
#
# The hashes come from the Node.js project's own archives (NODE_MIRROR names another copy of them). node.sh
# then accepts the program from npm, which a third party publishes, only if it is the same.
set -euo pipefail
pins=$(cd "$(dirname "$0")" && pwd)/node.sha256
mirror=${NODE_MIRROR:-https://nodejs.org/dist}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
packaged=$(awk '/^[0-9]/ { print $1; exit }' "$pins")

while IFS= read -r line; do
  read -r version architecture _ <<<"$line"
  if [ "$version" = "$packaged" ]; then
    directory=$mirror/latest-v${version%%.*}.x
    curl -fsSL "$directory/SHASUMS256.txt" | grep -E " node-v[0-9.]+-linux-$architecture\.tar\.gz\$" >sum
    read -r _ archive <sum
    newest=${archive#node-v} && newest=${newest%%-*}
    if [ "$newest" != "$version" ]; then
      curl -fsSLO "$directory/$archive"
      sha256sum --check --quiet sum >&2
      hash=$(tar -xzOf "$archive" "${archive%.tar.gz}/bin/node" | sha256sum)
      line="$newest $architecture ${hash%% *}"
      echo "Node.js $version for $architecture is now $newest." >&2
    fi
  fi
  printf '%s\n' "$line"
done <"$pins" >new
cp new "$pins"
