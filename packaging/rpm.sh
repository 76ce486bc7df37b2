#!/usr/bin/env bash
# rpm.sh [--arch amd64|arm64] [DIRECTORY]: builds an RPM package in DIRECTORY (default: the current one), with
# rpmbuild and overlayd.spec. It has the files of the Debian package, including Node.js. The default
# architecture is this machine's, and a build for the other one needs no emulator.
#
# RPM_RELEASE (default: 1) numbers further builds of one version, so that dnf takes them for upgrades.
# RPM_PAYLOAD names another compression than xz, such as w.ufdio for none.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
. "$here/package-arguments.sh"
command -v rpmbuild >/dev/null || {
  echo 'Building the RPM needs rpmbuild. Run "apt install rpm" or "dnf install rpm-build" as root.' >&2
  exit 2
}
machine=${architecture/amd64/x86_64}
machine=${machine/arm64/aarch64}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tree=$work/tree
"$here/tree.sh" "$tree" bundled "${architecture/amd64/x64}"

# Fedora and RHEL keep these files in other directories than Debian does.
dissector=$(find "$tree/usr" -path '*/wireshark/plugins/overlayd.lua')
mv "$dissector" "$work/"
install -D -m 644 -t "$tree/usr/lib64/wireshark/plugins" "$work/overlayd.lua"
mv "$tree/usr/share/zsh/vendor-completions" "$tree/usr/share/zsh/site-functions"
install -D -m 644 -t "$tree/usr/share/licenses/overlayd" "$here/../LICENSE"
install -D -m 644 -t "$tree/usr/share/doc/overlayd" "$here/../CHANGELOG.md"
echo 'This file tells the installation scripts that overlayd was installed as an RPM.' >"$tree/opt/overlayd/rpm"

# The package owns no directory that it shares with others. The program rewrites its code caches.
(
  cd "$tree"
  find opt/overlayd usr/share/{doc,licenses}/overlayd -type d -printf '%%dir "/%p"\n'
  find opt usr ! -type d \( -name '*.cache' -printf '%%verify(not filedigest size mtime) ' -o -true \) -printf '"/%p"\n'
) >"$work/files"

# The spec includes this script, and would take a single percent sign for a macro.
sed '1d; s/%/%%/g' "$here/upgrade-check.sh" >"$work/upgrade-check"

# In a version of RPM, a tilde marks a pre-release.
rpmbuild -bb --quiet --target "$machine-linux" --define "_topdir $work" --define "_rpmdir $work/out" \
  --define "_dbpath $work/database" --define "_tmppath $work" \
  --define "overlayd_version ${version//-/\~}" --define "overlayd_release ${RPM_RELEASE:-1}" \
  --define "overlayd_work $work" --define "_binary_payload ${RPM_PAYLOAD:-w6.xzdio}" "$here/overlayd.spec" >/dev/null
package=$(find "$work/out" -name '*.rpm')
mv "$package" "$directory/"
echo "$directory/${package##*/}"
