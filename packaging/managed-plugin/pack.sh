#!/usr/bin/env bash
# pack.sh [--arch amd64|arm64] DIR: makes DIR/config.json and DIR/rootfs, for
# `docker plugin create overlayd DIR`. Run it after the build.
#
# The root file system has only the daemon, its Node.js, iptables, their libraries and their licences. The
# system files come from this machine, or with --arch from Debian's archive.
set -euo pipefail
umask 022
architecture=''
[ "${1:-}" != --arch ] || [ $# -ne 3 ] || { architecture=$2; shift 2; }
[[ $# -eq 1 && $architecture =~ ^(|amd64|arm64)$ ]] || { echo "usage: $0 [--arch amd64|arm64] DIR" >&2; exit 2; }
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
[ -e "$root/build/agent/main.js" ] || { echo 'nothing is built: npm run build' >&2; exit 1; }
mkdir -p "$1"
out=$(cd "$1" && pwd)
rootfs=$out/rootfs
rm -rf "$rootfs"
mkdir -p "$rootfs"/{usr/local/bin,overlayd,etc,tmp,run/docker/plugins,run/overlayd,var/lib/overlayd,proc,sys,dev}
# The state directory holds the host's keys.
chmod 700 "$rootfs/var/lib/overlayd"

# add FILE PLACE: copies a program to that place, and its libraries to where the loader looks for them.
add() {
  copy "$1" "$2"
  ldd "$1" | grep -oE '/[^ ]+' | while read -r library; do
    [ -e "$rootfs$library" ] || copy "$library" "$library"
  done
}
copy() { # FILE PLACE
  install -D -m 755 "$(readlink -f "$1")" "$rootfs$2"
  readlink -f "$1" >>"$fetched/copied"
}

# Prints the Debian packages from which files were copied. dpkg may know a file with or without /usr.
copied_packages() {
  { sed 'p; s|^/usr||' "$fetched/copied" | xargs -d '\n' dpkg-query -S 2>/dev/null || true; } |
    sed -n 's|^\([a-z0-9.+:-]*\): .*|\1|p' | sort -u
}

# Adds the licences of the system's packages from which files were copied.
add_licences() {
  if command -v dpkg-query >/dev/null; then
    copied_packages | sed 's|:.*||; s|.*|/usr/share/doc/&/copyright|'
    find /usr/share/common-licenses ! -type d
  elif command -v rpm >/dev/null; then
    xargs -d '\n' rpm -qf --licensefiles <"$fetched/copied" 2>/dev/null || true
  else
    echo 'Neither dpkg nor rpm is installed, so the licences of the copied libraries are missing. Add them before you distribute this.' >&2
  fi | sort -u | while read -r licence; do
    [ ! -f "$licence" ] || install -D -m 644 "$licence" "$rootfs$licence"
  done
}

# Names the distribution and its packages for vulnerability scanners, as debian-system.sh does.
list_system_packages() {
  command -v dpkg-query >/dev/null || return 0
  for file in /etc/{os-release,debian_version,lsb-release}; do
    [ ! -e "$file" ] || install -m 644 "$file" "$rootfs$file"
  done
  mkdir -p "$rootfs/var/lib/dpkg/status.d"
  for package in $(copied_packages); do
    dpkg-query -s "$package" >"$rootfs/var/lib/dpkg/status.d/${package%:*}"
  done
}

# Vulnerability scanners recognise an npm package by its package.json, which the bundle does not contain.
list_bundled_packages() {
  sed -n 's/^==== \(.*\) (\(.*\)) ====$/\1 \2/p' "$root/build/bundle/LICENSES" | while read -r name version licence; do
    directory=$rootfs/usr/share/overlayd/node_modules/$name@$version
    mkdir -p "$directory"
    printf '{ "name": "%s", "version": "%s", "license": "%s" }\n' "$name" "$version" "$licence" >"$directory/package.json"
  done
}

add_this_system() {
  add "$node" /usr/local/bin/node
  # The first line of main.js runs env.
  add /usr/bin/env /usr/bin/env
  # Outbound access and published ports need firewall rules.
  if iptables=$(readlink -f "$(command -v iptables || echo /usr/sbin/iptables)") && [ -e "$iptables" ]; then
    add "$iptables" /usr/bin/xtables
    for extension in /usr/lib/*/xtables/*.so; do install -D -m 755 "$extension" "$rootfs$extension"; done
  fi
  add_licences
  list_system_packages
}

fetched=$(mktemp -d)
trap 'rm -rf "$fetched"' EXIT
node=$fetched/node
node_arch=${architecture/amd64/x64}
NODE_ARCH=$node_arch "$root/packaging/node.sh" "$fetched"
install -D -m 644 "$fetched/LICENSE" "$rootfs/usr/share/doc/node/copyright"
if [ -z "$architecture" ]; then
  add_this_system
else
  "$root/packaging/debian-system.sh" "$architecture" "$rootfs"
  install -m 755 "$node" "$rootfs/usr/local/bin/node"
  [ "$node_arch" = "$(node -p process.arch)" ] || node=node
fi
[ ! -e "$rootfs/usr/bin/xtables" ] ||
  for name in ip{,6}tables{,-save,-restore}; do ln -s xtables "$rootfs/usr/bin/$name"; done
printf 'root:x:0:0:root:/root:/none\n' >"$rootfs/etc/passwd"
printf 'hosts: files dns\n' >"$rootfs/etc/nsswitch.conf"

"$node" "$root/packaging/copy-program.js" "$rootfs/overlayd" ${node_arch:+"$node_arch"}
list_bundled_packages
cp "$here/config.json" "$out/config.json"
# A plugin cannot ask for limits, so on Linux 5.10 the daemon raises its limit of locked memory with
# CAP_SYS_RESOURCE (bit 24). Docker cannot start a plugin that asks for a capability which the machine lacks,
# as inside some containers.
if ! ((0x$(sed -n 's/^CapBnd:\s*//p' /proc/self/status) >> 24 & 1)); then
  sed -i 's/, "CAP_SYS_RESOURCE"//' "$out/config.json"
  echo 'This machine lacks CAP_SYS_RESOURCE, so the plugin does not ask for it. Only the fast path on Linux 5.10 needs it.'
fi
echo "packed: $(du -sh "$rootfs" | cut -f1) in $out"
