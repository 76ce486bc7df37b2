# The RPM package. rpm.sh lays out its files, lists them, and defines the macros that begin with "overlayd_".

# The files are packed as they are. Stripping Node.js would change the binary that the SBOM names.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
# SHA-256, which a host in FIPS mode requires.
%global _binary_filedigest_algorithm 8

Name: overlayd
Version: %{overlayd_version}
Release: %{overlayd_release}
Summary: One Ethernet for the containers of many hosts
License: Apache-2.0 AND MIT AND ISC AND BSD-3-Clause
# The automatic dependencies would differ between build machines, and would offer the bundled libraries to others.
AutoReqProv: no
# RHEL 8 has the nf_tables variant in the package iptables.
Requires: (iptables-nft or iptables)
Requires: glibc >= 2.28
Requires: libatomic
Requires: libstdc++
Requires: bash
Requires: /usr/bin/setsid

%description
Run overlayd on each host, create a network, and containers everywhere talk
as if they were on one switch: VXLAN, gossip, no coordinator.

The package contains Node.js and libraries. Their licences are in
/opt/overlayd/node/LICENSE, /opt/overlayd/build/bundle/LICENSES and
/opt/overlayd/node_modules/koffi/LICENSE.txt.

%install
cp -a "%{overlayd_work}/tree/." "%{buildroot}"
find "%{buildroot}/usr" -type d -empty -delete

%files -f %{overlayd_work}/files
%dir %attr(700, root, root) /etc/overlayd

%pre
(
%include %{overlayd_work}/upgrade-check
) || exit 1
[ -e /opt/overlayd/host ] || install -D -m 644 /dev/null /opt/overlayd/first-installation

# This runs after the files of the previous version are gone, and after a policy of the same transaction.
%posttrans
# This package may have replaced an installation by install.sh.
rm -f /opt/overlayd/uninstall /opt/overlayd/files
/opt/overlayd/host added && /opt/overlayd/host activate

# $1 is the number of versions that remain, so it is 0 only if the package is erased.
%preun
[ "$1" != 0 ] || /opt/overlayd/host removed

%postun
[ "$1" = 0 ] || exit 0
# An installation by install.sh may have left files in /opt/overlayd, which RPM does not know.
rm -rf /opt/overlayd
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true
echo 'Configuration, keys and addresses were kept. To delete them, run:'
echo '  rm -rf /etc/overlayd /var/lib/overlayd'
