#!/bin/sh
# uninstall [--purge] [--force] [ROOT]: removes the files that install.sh has put on a host, and the
# interfaces, routes and firewall rules of overlayd. It refuses while networks are in use, unless --force is
# given. --purge also deletes configuration, keys and addresses; the copy of this script in a clone or an
# archive can do that after the program is gone.
set -eu
purge='' root=''
for argument; do
  case $argument in
    --purge) purge=yes ;;
    --force) export OVERLAYD_FORCE=1 ;;
    -*)
      echo "usage: $0 [--purge] [--force]" >&2
      exit 2
      ;;
    *) root=$argument ;;
  esac
done
if [ -z "$root" ] && [ "$(id -u)" != 0 ]; then
  echo 'Uninstalling overlayd needs root. Run this command with sudo.' >&2
  exit 1
fi
if [ -e "$root/var/lib/dpkg/info/overlayd.prerm" ]; then
  echo 'overlayd was installed as a Debian package. Use "apt remove overlayd" or "apt purge overlayd".' >&2
  exit 1
fi
if [ -e "$root/opt/overlayd/rpm" ]; then
  echo 'overlayd was installed as an RPM package. Use "rpm -e overlayd".' >&2
  exit 1
fi

if [ -e "$root/opt/overlayd/files" ]; then
  "$root/opt/overlayd/host" removed "$root"
  while read -r file; do rm -f "$root/$file"; done <"$root/opt/overlayd/files"
  rm -rf "$root/opt/overlayd"
  [ -n "$root" ] || [ ! -d /run/systemd/system ] || systemctl daemon-reload
fi
lock=$root/var/lib/overlayd/lock
if [ -n "$purge" ] && [ -e "$lock" ] && ! flock -n "$lock" true; then
  echo "Configuration, keys and addresses were kept, because a running overlayd uses $root/var/lib/overlayd. Stop it first." >&2
  exit 1
elif [ -n "$purge" ]; then
  rm -rf "$root/etc/overlayd" "$root/var/lib/overlayd"
elif [ -e "$root/etc/overlayd" ]; then
  echo 'Configuration, keys and addresses were kept. To delete them, run "packaging/uninstall.sh --purge" in a clone, or:'
  echo "  rm -rf $root/etc/overlayd $root/var/lib/overlayd"
fi
