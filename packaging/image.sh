#!/usr/bin/env bash
# image.sh FILE [REPOSITORY ARCHITECTURE...]: writes an image archive for "docker load" and "ctr images
# import". Run it after the build. It needs no Docker.
#
# The image contains only overlayd, its Node.js, iptables and their libraries (managed-plugin/pack.sh). With
# FILE alone, it is for this machine's architecture, and has this machine's iptables and libraries.
#
# Its date is SOURCE_DATE_EPOCH, or else that of the commit. IMAGE_SOURCE is the URL of the repository.
set -euo pipefail
[ $# -eq 1 ] || [ $# -ge 3 ] || { echo "usage: $0 FILE [REPOSITORY ARCHITECTURE...]" >&2; exit 2; }
here=$(cd "$(dirname "$0")" && pwd)
name=${2:-overlayd}:$(node -p 'require(process.argv[1]).version' "$here/../package.json")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/rootfs

# A copy that npm has installed has no commit, but may be inside the repository of another project.
commit() { git --git-dir="$here/../.git" log -1 --no-show-signature --format="$1" 2>/dev/null; }
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(commit %ct || date +%s)}
IMAGE_REVISION=$(commit %H || true)
export SOURCE_DATE_EPOCH IMAGE_REVISION

layer() { # ARCHITECTURE OPTION_OF_PACK...
  "$here/managed-plugin/pack.sh" "${@:2}" "$work" >/dev/null
  [ -e "$root/usr/bin/xtables" ] || { echo 'The image needs the iptables of this machine. Install iptables first.' >&2; exit 1; }
  # Nomad and containerd pass network namespaces as paths in /var/run.
  ln -s ../run "$root/var/run"
  ln -s /overlayd/build/agent/main.js "$root/usr/local/bin/overlayd"
  tar -C "$root" --owner=0 --group=0 --sort=name --mtime="@$SOURCE_DATE_EPOCH" -cf "$work/$1.tar" .
}

[ $# -gt 1 ] || layer "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')"
for architecture in "${@:3}"; do layer "$architecture" --arch "$architecture"; done
node "$here/image-archive.js" "$work/image" "$name" "$work"/*.tar
mv "$work/image" "$1"
echo "$name in $1"
