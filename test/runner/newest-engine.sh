#!/usr/bin/env bash
# Unpacks the newest Docker of Debian's archive beside the installed one: newest-engine.sh DIRECTORY
#
# Nothing is installed. The tests run it with this machine's libc and runc, so where unstable's engine is too
# new for them, the script takes the engine of the stable release.
#
# If DOCKER_DIST names an unpacked archive of Docker's static binaries, its programs replace Debian's.
set -euo pipefail
. "$(dirname "$0")/../../packaging/private-apt.sh"
directory=$1
dist=${DOCKER_DIST:+$(realpath -e "$DOCKER_DIST")}
mkdir -p "$directory/apt"
cd "$directory"

# Docker 29.5 gives each container a time namespace, which the runc of Debian 12 refuses. Docker's static
# binaries include a newer runc.
disable_time_namespaces() {
  mkdir -p unpacked/usr/libexec
  mv unpacked/usr/sbin/dockerd unpacked/usr/libexec/
  cat >unpacked/usr/sbin/dockerd <<'END'
#!/bin/sh
exec "${0%/*}/../libexec/dockerd" --feature time-namespaces=false "$@"
END
  chmod 755 unpacked/usr/sbin/dockerd
}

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
    disable_time_namespaces
  fi
  if unpacked/usr/sbin/dockerd --version && unpacked/usr/bin/containerd --version; then
    rm -rf apt
    exit 0
  fi
done
exit 1
