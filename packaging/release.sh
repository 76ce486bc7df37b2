#!/usr/bin/env bash
# release.sh [--registry REGISTRY] [DIRECTORY]: writes all downloads of a release into DIRECTORY (default:
# release). Run it after the build. It publishes nothing, and needs neither root nor Docker nor an emulator.
#
# With REGISTRY, such as registry.example/team, the chart and the manifest pull REGISTRY/overlayd. Without it,
# they expect the image to be imported on every node.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
PATH=$here/../.cache/helm:$PATH

refuse() {
  printf '%s\n' "$@" >&2
  exit 2
}
usage='usage: npm run release -- [--registry REGISTRY] [DIRECTORY]'
registry='' directory=''
while [ $# -gt 0 ]; do
  case $1 in
    --registry=?*) registry=${1#*=} ;;
    --registry) registry=${2:-} && [ -n "$registry" ] && shift || refuse "$usage" ;;
    -*) refuse "$usage" ;;
    *) [ -z "$directory" ] && directory=$1 || refuse "$usage" ;;
  esac
  shift
done
directory=$(realpath -m "${directory:-release}")
# Names of images have only lower-case letters, but the name of an account at a forge may have capitals.
registry=${registry,,}
repository=${registry:+${registry%/}/}overlayd
[[ $repository =~ ^([a-z0-9.-]+:[0-9]+/)?([a-z0-9]+([._-]+[a-z0-9]+)*/)*overlayd$ ]] ||
  refuse "\"$registry\" is not the name of a registry. Write it without a scheme, such as registry.example/team."
[ -z "$(ls -A "$directory" 2>/dev/null)" ] || refuse "$directory is not empty. Delete it, or name another directory."
[ -z "${NODE_DIST:-}" ] || refuse 'A release contains the pinned Node.js, which its SBOM names. Unset NODE_DIST.'
for program in dpkg-deb apt-get rpmbuild helm; do
  command -v "$program" >/dev/null || refuse "A release needs $program. Build it on Debian or Ubuntu, with Helm and the package rpm installed."
done
version=$(node -p 'require(process.argv[1]).version' "$here/../package.json")

# DIRECTORY appears only when all its files are complete.
mkdir -p "$(dirname "$directory")"
work=$directory.partial
rm -rf "$work"
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/out"
cd "$work/out"
step() { echo "overlayd: writing $* ..." >&2; }

step 'the chart and the manifest'
cp -r "$here/helm" "$work/chart"
sed -i "s|^  repository: overlayd\$|  repository: $repository|" "$work/chart/values.yaml"
helm package "$work/chart" >/dev/null
"$here/manifest.sh" overlayd.yaml "$work/chart"
step 'the image'
"$here/image.sh" "overlayd-$version-image.tar" "$repository" amd64 arm64 >/dev/null
node "$here/sbom.js" "overlayd-$version-image.tar" >"overlayd-$version.cdx.json"
for architecture in amd64 arm64; do
  step "the Debian package, the RPM and the archive for $architecture"
  "$here/deb.sh" --arch "$architecture" . >/dev/null
  "$here/rpm.sh" --arch "$architecture" . >/dev/null
  "$here/archive.sh" "$architecture" .
done
sha256sum -- * >"$work/SHA256SUMS"
mv "$work/SHA256SUMS" .
mv -T "$work/out" "$directory"

cd "$directory"
echo "The release is in $directory:"
du -h -- * | sed 's/^/  /'
[ -z "$registry" ] || printf '%s\n' 'The chart and the manifest need the image in the registry. Push it and the chart:' \
  "  $here/release-push.sh $directory"
