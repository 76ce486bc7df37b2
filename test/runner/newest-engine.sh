#!/usr/bin/env bash
# Unpacks the newest Docker of Debian's archive beside the installed one: newest-engine.sh DIRECTORY
#
# Nothing is installed. The tests run it with this machine's libc, so where unstable's engine is too
# new for it, the script takes the engine of the stable release.
#
# If DOCKER_DIST names an unpacked archive of Docker's static binaries, its programs replace Debian's.
set -euo pipefail
scripts=$(cd "$(dirname "$0")" && pwd)
. "$scripts/../../packaging/private-apt.sh"
directory=$1
dist=${DOCKER_DIST:+$(realpath -e "$DOCKER_DIST")}
mkdir -p "$directory/apt"
cd "$directory"

for suite in sid stable; do
  rm -rf unpacked ./*.deb
  apt=(debian_apt "$directory/apt" "$suite" "$(dpkg --print-architecture)")
  "${apt[@]}" update
  "${apt[@]}" download docker.io docker-cli containerd docker-compose
  for package in ./*.deb; do dpkg-deb -x "$package" unpacked; done
  rm -f ./*.deb
  if [ -n "$dist" ]; then
    cp --remove-destination "$dist"/* unpacked/usr/bin/
    mv unpacked/usr/bin/{dockerd,docker-proxy} unpacked/usr/sbin/
  elif grep -qF time-namespaces unpacked/usr/sbin/dockerd; then
    # Docker 29.5 gives containers and plugins a time namespace, which the runc of Debian 12 refuses.
    "$scripts/conda-program.sh" runc runc "$PWD/unpacked/usr/bin"
  fi
  if unpacked/usr/sbin/dockerd --version && unpacked/usr/bin/containerd --version; then
    rm -rf apt
    exit 0
  fi
done
exit 1
