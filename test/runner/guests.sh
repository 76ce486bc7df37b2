#!/usr/bin/env bash
# Unpacks what the soak tests need to emulate other machines on Debian 12 for x86-64: guests.sh DIRECTORY
#
# Nothing is installed. DIRECTORY/tools gets QEMU and a compiler for arm64. Each other directory is the root
# file system of one guest: its kernel, BusyBox, capsh, and the libraries that Node.js needs.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../packaging/private-apt.sh"
directory=$1

guest() { # NAME SUITE ARCHITECTURE
  local root=$directory/$1 suite=$2 architecture=$3 kernel
  mkdir -p "$root/apt"
  cd "$root/apt"
  local apt=(debian_apt "$PWD" "$suite" "$architecture")
  "${apt[@]}" update
  "${apt[@]}" download "linux-image-cloud-$architecture"
  kernel=$(dpkg-deb -f linux-image-cloud-*.deb Depends)
  "${apt[@]}" download "${kernel%% *}" busybox-static libcap2-bin libcap2 libc6 libatomic1 libstdc++6 libgcc-s1
  for package in ./*.deb; do dpkg-deb -x "$package" "$root"; done
  cd "$root"
  rm -rf apt usr/share
}

"$here/unpack-packages.sh" qemu-system-x86 qemu-system-arm qemu-system-data seabios qemu-user-static \
  gcc-aarch64-linux-gnu libc6-dev-arm64-cross "$directory/tools"
guest 5.10-x64 bullseye amd64
guest 6.1-x64 bookworm amd64
guest 6.1-arm64 bookworm arm64
guest 5.10-arm64 bullseye arm64
# The BusyBox of Debian 11 cannot move an interface into another namespace.
for arch in x64 arm64; do cp "$directory/6.1-$arch/bin/busybox" "$directory/5.10-$arch/bin/"; done
