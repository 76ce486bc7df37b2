#!/usr/bin/env bash
# deb.sh [FOLDER]: a Debian package of this build in FOLDER (default: here), by dpkg-deb alone. For the architecture of this machine.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
folder=$(cd "${1:-.}" && pwd)
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
chmod 755 "$tree"
"$here/tree.sh" "$tree" node
version=$("$tree/opt/overlayd/overlayd" version | sed -n 's/^overlayd \(\S*\).*/\1/p')
needed=$(sed -n 's/.*"node": ">=\(.*\)".*/\1/p' "$here/../package.json")
architecture=$(dpkg --print-architecture)

install -D -m 644 "$here/../LICENSE" "$tree/usr/share/doc/overlayd/copyright"
mkdir "$tree/DEBIAN"
echo /etc/overlayd/overlayd.yaml >"$tree/DEBIAN/conffiles"
cat >"$tree/DEBIAN/control" <<END
Package: overlayd
Version: $version
Architecture: $architecture
Maintainer: the overlayd project <overlayd@localhost>
Installed-Size: $(du -sk --exclude=DEBIAN "$tree" | cut -f1)
Section: net
Priority: optional
Depends: iptables
Recommends: nodejs (>= $needed)
Description: one Ethernet for the containers of many hosts
 Run overlayd on each host, create a network, and containers everywhere talk
 as if they were on one switch: VXLAN in user space, gossip, no coordinator.
END

# With DPKG_ROOT, a host that does not run (dpkg --root --force-script-chrootless). No dependency on Node: it may come from elsewhere.
cat >"$tree/DEBIAN/postinst" <<END
#!/bin/sh
set -e
[ "\$1" = configure ] || exit 0
"\$DPKG_ROOT/opt/overlayd/host" added "\$DPKG_ROOT"
if ! "\$DPKG_ROOT/opt/overlayd/overlayd" version >/dev/null 2>&1; then
  echo 'overlayd needs Node.js $needed or newer, which this host does not have: install it from NodeSource or nodejs.org.' >&2
elif [ -z "\$DPKG_ROOT" ] && [ -d /run/systemd/system ]; then
  systemctl try-restart overlayd.service
fi
END
cat >"$tree/DEBIAN/prerm" <<'END'
#!/bin/sh
set -e
[ "$1" = remove ] || exit 0
"$DPKG_ROOT/opt/overlayd/host" removed "$DPKG_ROOT"
END
cat >"$tree/DEBIAN/postrm" <<'END'
#!/bin/sh
set -e
[ -n "$DPKG_ROOT" ] || [ ! -d /run/systemd/system ] || systemctl daemon-reload
[ "$1" != purge ] || rm -rf "$DPKG_ROOT/etc/overlayd" "$DPKG_ROOT/var/lib/overlayd"
END
chmod 755 "$tree"/DEBIAN/{postinst,prerm,postrm}
file=$folder/overlayd_${version}_$architecture.deb
dpkg-deb --root-owner-group --build "$tree" "$file"
