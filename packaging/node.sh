#!/usr/bin/env bash
# node.sh VERSION DIRECTORY: fetches the newest Node.js of that version, such as 24, as DIRECTORY/node, with its licence as DIRECTORY/LICENSE.
# It comes from the npm registry, like overlayd's packages.
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: $0 VERSION DIRECTORY" >&2; exit 2; }
architecture=$(uname -m | sed 's/x86_64/x64/; s/aarch64/arm64/')
mkdir -p "$2"
cd "$2"
archive=$(npm pack --silent "node-linux-$architecture@$1")
tar -xzf "$archive" --strip-components=2 package/bin/node
tar -xzf "$archive" --strip-components=1 package/LICENSE
rm "$archive"
