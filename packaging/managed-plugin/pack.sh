#!/usr/bin/env bash
# pack.sh DIR: makes DIR/config.json and DIR/rootfs, for `docker plugin create overlayd DIR`.
#
# The root file system holds what the daemon runs on and nothing else: Node with the libraries that it is linked to, the
# compiled daemon, and the packages it needs at run time. To be run after the build, on a system like the hosts.
set -euo pipefail
# Encrypted networks take less CPU than with 20, others the same: docs/encryption.md.
NODE=24
[ $# -eq 1 ] || { echo "usage: $0 DIR" >&2; exit 2; }
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
[ -e "$root/build/agent/main.js" ] || { echo 'nothing is built: npm run build' >&2; exit 1; }
mkdir -p "$1"
out=$(cd "$1" && pwd)
rootfs=$out/rootfs
rm -rf "$rootfs"
mkdir -p "$rootfs"/{usr/local/bin,overlayd,etc,tmp,run/docker/plugins,run/overlayd,var/lib/overlayd,proc,sys,dev}

# add FILE PLACE: a program or library at that place, and what it is linked to where the loader looks for it.
add() {
  install -D -m 755 "$(readlink -f "$1")" "$rootfs$2"
  ldd "$1" | grep -oE '/[^ ]+' | while read -r library; do
    [ -e "$rootfs$library" ] || install -D -m 755 "$(readlink -f "$library")" "$rootfs$library"
  done
}

fetched=$(mktemp -d)
trap 'rm -rf "$fetched"' EXIT
node=$fetched/node
if ! "$root/packaging/node.sh" "$NODE" "$fetched"; then
  node=$(readlink -f "$(command -v node)")
  echo "npm could not fetch Node.js $NODE: packing $("$node" --version) of this machine" >&2
fi
add "$node" /usr/local/bin/node
# For OVERLAYD_HOST_LINK=on: outbound access and published ports need firewall rules.
if iptables=$(readlink -f "$(command -v iptables || echo /usr/sbin/iptables)") && [ -e "$iptables" ]; then
  add "$iptables" /usr/bin/xtables
  for name in iptables ip6tables; do
    for verb in '' -save -restore; do ln -s xtables "$rootfs/usr/bin/$name$verb"; done
  done
  for extension in /usr/lib/*/xtables/*.so; do install -D -m 755 "$extension" "$rootfs$extension"; done
fi
printf 'root:x:0:0:root:/root:/none\n' >"$rootfs/etc/passwd"
printf 'hosts: files dns\n' >"$rootfs/etc/nsswitch.conf"

"$node" "$root/packaging/copy-program.js" "$rootfs/overlayd"
cp "$here/config.json" "$out/config.json"
echo "packed: $(du -sh "$rootfs" | cut -f1) in $out"
