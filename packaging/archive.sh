#!/usr/bin/env bash
# archive.sh amd64|arm64 DIRECTORY: writes the archive for other distributions into DIRECTORY. Run it
# after the build. The archive has the files of the Debian package, with Node.js, and install.sh as "install".
set -euo pipefail
umask 022
[[ $# -eq 2 && $1 =~ ^(amd64|arm64)$ ]] || { echo "usage: $0 amd64|arm64 DIRECTORY" >&2; exit 2; }
here=$(cd "$(dirname "$0")" && pwd)
name=overlayd-$(node -p 'require(process.argv[1]).version' "$here/../package.json")-linux-$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

"$here/tree.sh" "$work/$name/tree" bundled "${1/amd64/x64}"
install -m 755 "$here/install.sh" "$work/$name/install"
install -m 755 "$here/uninstall.sh" "$work/$name/uninstall"
install -m 755 "$here/upgrade-check.sh" "$work/$name/"
install -m 644 "$here/../LICENSE" "$work/$name/"
tar -C "$work" --owner=0 --group=0 --sort=name -czf "$2/$name.tar.gz" "$name"
