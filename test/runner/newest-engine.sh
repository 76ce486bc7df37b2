#!/usr/bin/env bash
# Unpacks the newest Docker of Debian's archive beside the installed one: newest-engine.sh DIRECTORY
#
# Nothing is installed. The tests run it with this machine's libc, so where unstable's engine is too
# new for it, the script takes the engine of the stable release.
#
# If DOCKER_DIST names an unpacked archive of Docker's static binaries, its programs replace Debian's.
set -euo pipefail
. "$(dirname "$0")/../../packaging/private-apt.sh"
directory=$1
dist=${DOCKER_DIST:+$(realpath -e "$DOCKER_DIST")}
mkdir -p "$directory/apt"
cd "$directory"

# Docker 29.5 gives containers and plugins a time namespace, which the runc of Debian 12 refuses. A newer runc
# needs its own libc. It executes itself again, so the paths of the libraries are written into the program.
unpack_runc() {
  "${apt[@]}" download runc patchelf libc6 libgcc-s1 libstdc++6 libseccomp2
  for package in ./*.deb; do dpkg-deb -x "$package" runc; done
  rm ./*.deb
  # The test runner renames the directory once it is complete.
  local final=${PWD%.partial} loader
  loader=$(find runc/usr/lib -path '*-linux-gnu/ld-linux*' -print -quit)
  "$loader" --library-path "${loader%/*}" runc/usr/bin/patchelf \
    --set-interpreter "$final/$loader" --force-rpath --set-rpath "$final/${loader%/*}" runc/usr/sbin/runc
  mv runc/usr/sbin/runc unpacked/usr/sbin/
}

for suite in sid stable; do
  rm -rf unpacked runc ./*.deb
  apt=(debian_apt "$directory/apt" "$suite" "$(dpkg --print-architecture)")
  "${apt[@]}" update
  "${apt[@]}" download docker.io docker-cli containerd docker-compose
  for package in ./*.deb; do dpkg-deb -x "$package" unpacked; done
  rm -f ./*.deb
  if [ -n "$dist" ]; then
    cp --remove-destination "$dist"/* unpacked/usr/bin/
    mv unpacked/usr/bin/{dockerd,docker-proxy} unpacked/usr/sbin/
  elif grep -qF time-namespaces unpacked/usr/sbin/dockerd; then
    unpack_runc
  fi
  if unpacked/usr/sbin/dockerd --version && unpacked/usr/bin/containerd --version; then
    rm -rf apt
    exit 0
  fi
done
exit 1
