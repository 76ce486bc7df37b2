#!/usr/bin/env bash
# install.sh [ROOT]: overlayd as a program of this host, or of one whose files are below ROOT (what goes where: tree.sh). From a
# built clone or an install by npm. Run again, it takes the new build over, and leaves the configuration as it is.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=${1:-}
node=$(readlink -f "$(command -v node)")
case $node in
  /home* | /root*)
    echo "node is $node: the service sees no home folder. Install Node where all may read it, such as /usr/local." >&2
    exit 1
    ;;
esac
if [ -e "$root/var/lib/dpkg/info/overlayd.list" ]; then
  echo 'overlayd is installed as a Debian package: "apt remove overlayd" first, or upgrade that.' >&2
  exit 1
fi

new=$root/opt/overlayd.new
rm -rf "$new"
"$here/tree.sh" "$new" "$node"
install -m 755 "$here/uninstall.sh" "$new/opt/overlayd/uninstall"
(cd "$new" && find usr ! -type d >opt/overlayd/files)
[ ! -e "$root/etc/overlayd/overlayd.yaml" ] || rm "$new/etc/overlayd/overlayd.yaml"
rm -rf "$root/opt/overlayd"
mv "$new/opt/overlayd" "$root/opt/overlayd"
tar -C "$new" -c etc usr | tar -C "$root/" -x --no-overwrite-dir
rm -rf "$new"
"$root/opt/overlayd/host" added "$root"
echo "installed: $("$root/usr/bin/overlayd" version)"
echo 'as a service: edit /etc/overlayd/overlayd.yaml, then systemctl enable --now overlayd'
