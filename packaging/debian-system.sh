#!/usr/bin/env bash
# debian-system.sh amd64|arm64 ROOT: unpacks the system files of the image into ROOT, from Debian's archive.
# They are the libraries of Node.js, iptables and env. Nothing is installed or run, so no emulator is needed.
#
# /var/lib/dpkg/status.d lists the packages, as in other images without dpkg. Vulnerability scanners and
# sbom.js read that directory. Trivy ignores it unless /etc/debian_version exists.
set -euo pipefail
. "$(dirname "$0")/private-apt.sh"
architecture=$1 root=$2
suite=bookworm+security
packages=(libc6 libatomic1 libgcc-s1 libstdc++6 gcc-12-base iptables libxtables12 libmnl0 libnftnl11
  libnfnetlink0 libnetfilter-conntrack3 coreutils base-files)

if ! command -v apt-get >/dev/null || [ ! -e /usr/share/keyrings/debian-archive-keyring.gpg ]; then
  echo "This image needs Debian's archive. Build it on Debian or Ubuntu, with debian-archive-keyring." >&2
  exit 1
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
debian_apt "$work/apt" "$suite" "$architecture" update --error-on=any
debian_apt "$work/apt" "$suite" "$architecture" download "${packages[@]}"
mkdir -p "$root/var/lib/dpkg/status.d"
for package in "${packages[@]}"; do
  dpkg-deb -x "$package"_*.deb all
  dpkg-deb -f "$package"_*.deb >"$root/var/lib/dpkg/status.d/$package"
done

cd all
rm -r usr/lib/*/gconv usr/lib/*/libc_malloc_debug* 2>/dev/null || true
cp -a --parents lib* usr/lib/*-linux-gnu usr/lib/os-release etc/{os-release,debian_version} \
  usr/bin/env usr/share/common-licenses usr/share/doc/*/copyright "$root"
install -D -m 755 usr/sbin/xtables-nft-multi "$root/usr/bin/xtables"
