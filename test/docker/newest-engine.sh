#!/usr/bin/env bash
# Unpacks the newest Docker of Debian's archive beside the installed one: newest-engine.sh FOLDER
#
# Nothing is installed. The tests run it with this machine's libc and runc, so where unstable's is too new for them, the
# one of the stable release is taken.
set -euo pipefail
folder=$1
mkdir -p "$folder"/apt/{lists/partial,cache/archives/partial,etc/preferences.d}
cd "$folder"

apt_here() {
  apt-get -qq -o Dir::State::Lists="$folder/apt/lists" -o Dir::Cache="$folder/apt/cache" \
    -o Dir::Etc::SourceList="$folder/apt/sources.list" -o Dir::Etc::SourceParts=/dev/null \
    -o Dir::Etc::PreferencesParts=/dev/null -o APT::Sandbox::User=root "$@"
}

for suite in sid stable; do
  rm -rf unpacked ./*.deb
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $suite main" >apt/sources.list
  apt_here update
  apt_here download docker.io docker-cli containerd docker-compose
  for package in ./*.deb; do dpkg-deb -x "$package" unpacked; done
  rm -f ./*.deb
  if unpacked/usr/sbin/dockerd --version && unpacked/usr/bin/containerd --version; then
    rm -rf apt
    exit 0
  fi
done
exit 1
