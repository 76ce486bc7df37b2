#!/usr/bin/env bash
# Builds the root file system of a Debian 13 server in DIRECTORY/root: debian13.sh [--guest] DIRECTORY
#
# Nothing is installed on this machine. The system has systemd and Docker.
#
# By default, it is meant to run on this machine's kernel, and also has sshd and Compose. The packages of the
# firewalls and of NetworkManager are only in its apt cache, so that each host can install its own choice
# without a network.
#
# With --guest, it has its own kernel, udev and AppArmor instead. Such a system must run only in a virtual
# machine, because it loads AppArmor's profiles into the kernel at boot.
set -euo pipefail
directory=${*: -1}
if [ "$1" = --guest ]; then
  # Without /sys, the scripts of the packages find no AppArmor in this machine's kernel, and load no profile.
  options=(--include=linux-image-cloud-amd64,udev,kmod,e2fsprogs,apparmor --skip=chroot/mount/sys)
else
  options=(--include=openssh-server,docker-compose)
  options+=(--customize-hook='APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get -qq install --download-only ufw firewalld network-manager')
fi
"$(dirname "$0")/unpack-packages.sh" mmdebstrap "$directory/tools"

# The namespaces remove the mounts and processes of an interrupted build.
unshare --mount --uts --ipc --pid --fork --kill-child --mount-proc \
  "$directory/tools/bin/mmdebstrap" --quiet --mode=root --variant=minbase --skip=cleanup/apt \
  --include=systemd-sysv,dbus,procps,iproute2,busybox-static,docker.io,docker-cli,libatomic1 \
  --customize-hook='rm -f "$1"/var/cache/apt/archives/*.deb' \
  "${options[@]}" \
  --customize-hook='rm "$1/etc/hostname" && : >"$1/etc/resolv.conf"' \
  trixie "$directory/root" \
  'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main'
rm -r "$directory/tools"
