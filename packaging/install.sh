#!/usr/bin/env bash
# install.sh [--build] [ROOT]: installs overlayd on this host, or below ROOT (tree.sh lists the files), from a
# clone, from an npm package, or as "install" from the archive of a release. --build compiles the clone first,
# but only after the checks. A second run replaces the program and keeps the configuration.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
build=''
[ "${1:-}" != --build ] || { build=yes; shift; }
root=${1:-}

refuse() {
  printf '%s\n' "$@" >&2
  exit 1
}
refuse_node() {
  refuse "$1" "Install Node.js $needed or newer for all users, such as in /usr/local." \
    'Or use a package with its own Node.js: the archive of a release, the Debian package (npm run deb) or the RPM (npm run rpm).'
}

[ -n "$root" ] || [ "$(id -u)" = 0 ] || refuse 'Installing overlayd needs root. Run this command with sudo.'
# The list of files stays until the package is purged; the script prerm is deleted when it is removed.
[ ! -e "$root/var/lib/dpkg/info/overlayd.prerm" ] ||
  refuse 'overlayd is installed as a Debian package. Upgrade that package, or run "apt remove overlayd" first.'
[ ! -e "$root/opt/overlayd/rpm" ] ||
  refuse 'overlayd is installed as an RPM package. Upgrade that package, or run "rpm -e overlayd" first.'
[ -n "$root" ] || "$here/upgrade-check.sh"

build_tree() {
  needed=$(sed -n 's/.*"node": ">=\(.*\)".*/\1/p' "$here/../package.json")
  # Version managers put a shim on the PATH, so Node.js is asked where it is.
  node=$(node -p process.execPath 2>/dev/null) || refuse_node 'Node.js was not found.'
  version=$("$node" -p process.versions.node)
  if ! printf '%s\n' "$needed" "$version" | sort -C -V; then
    [ -n "$build" ] || refuse_node "$node is Node.js $version, which is too old."
    # A clone then installs the Node.js of the packages.
    node=bundled
  fi
  case $node in
    /home/* | /root/* | /run/user/* | /tmp/* | /var/tmp/*)
      refuse_node "The service cannot run $node, because it has no access to home and temporary directories."
      ;;
  esac
  [ -z "$build" ] || (cd "$here/.." && . packaging/use-node.sh && node packaging/ready.js)
  "$here/tree.sh" "$new" "$node"
  install -m 755 "$here/uninstall.sh" "$new/opt/overlayd/uninstall"
}

copy_tree() {
  mkdir -p "$root/opt"
  cp -r "$here/tree" "$new"
  install -m 755 "$here/uninstall" "$new/opt/overlayd/"
  # The archive may have been unpacked with any umask.
  chmod -R u=rwX,go=rX "$new"
  chmod 700 "$new/etc/overlayd"
  problem=$("$new/opt/overlayd/overlayd" --version 2>&1) ||
    refuse "The Node.js of this archive cannot run here: ${problem##*$'\n'}" \
      "Use the archive for this machine's architecture ($(uname -m)), on a distribution with glibc 2.28 or newer." \
      'If libatomic.so.1 is missing, install the package libatomic1 or libatomic.'
  # Only Debian and its derivatives have a directory of libraries for each architecture.
  libraries=$(cd "$new" && echo usr/lib/*-linux-gnu)
  [ -d "$root/$libraries" ] || mv "$new/$libraries" "$new/usr/lib64"
}

umask 022
new=$root/opt/overlayd.new
rm -rf "$new"
trap 'rm -rf "$new"' EXIT
if [ -d "$here/tree" ]; then copy_tree; else build_tree; fi
(cd "$new" && find usr opt/cni ! -type d >opt/overlayd/files)
[ -e "$root/opt/overlayd/host" ] || : >"$new/opt/overlayd/first-installation"
rm -rf "$root/opt/overlayd"
mv "$new/opt/overlayd" "$root/opt/overlayd"
tar -C "$new" -c etc usr opt/cni | tar -C "$root/" -x --no-overwrite-dir --keep-directory-symlink
"$root/opt/overlayd/host" added "$root"
echo "installed: $("$root/usr/bin/overlayd" version)"
[ -n "$root" ] || PATH=$PATH:/usr/sbin:/sbin command -v iptables >/dev/null ||
  echo 'iptables is missing. Install it, because outbound access and published ports need it.' >&2
"$root/opt/overlayd/host" advise "$root"
