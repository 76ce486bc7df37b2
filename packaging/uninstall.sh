#!/bin/sh
# uninstall [--purge] [ROOT]: takes away what install.sh has put on a host, and what overlayd has made there: interfaces, routes,
# firewall rules. With --purge also configuration, keys and addresses.
set -eu
purge=''
[ "${1:-}" != --purge ] || { purge=yes; shift; }
root=${1:-}
"$root/opt/overlayd/host" removed "$root"
while read -r file; do rm -f "$root/$file"; done <"$root/opt/overlayd/files"
rm -rf "$root/opt/overlayd"
[ -n "$root" ] || [ ! -d /run/systemd/system ] || systemctl daemon-reload
[ -z "$purge" ] || rm -rf "$root/etc/overlayd" "$root/var/lib/overlayd"
[ -n "$purge" ] || echo 'Configuration, keys and addresses are still in /etc/overlayd and /var/lib/overlayd.'
