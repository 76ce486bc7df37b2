#!/usr/bin/env bash
# Unpacks the newest npm of each major version: npm.sh MAJOR... DIRECTORY
#
# Nothing is installed. DIRECTORY/MAJOR/bin gets npm and the pinned Node.js.
set -euo pipefail
directory=${*: -1}
"$(dirname "$0")/../../packaging/node.sh" "$directory"
for major in "${@:1:$#-1}"; do
  mkdir -p "$directory/$major/bin"
  cd "$directory/$major"
  archive=$(npm pack --silent "npm@$major")
  tar -xzf "$archive"
  rm "$archive"
  ln -s ../package/bin/npm-cli.js bin/npm
  ln -s ../../node bin/node
done
