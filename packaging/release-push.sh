#!/usr/bin/env bash
# release-push.sh [DIRECTORY]: pushes the image and the chart of the release in DIRECTORY (default: release)
# to the registry for which release.sh has built them. Log in to that registry with skopeo and Helm first.
#
# The chart becomes REGISTRY/charts/overlayd, because REGISTRY/overlayd with the same tag is the image.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
PATH=$here/../.cache/helm:$PATH

refuse() {
  echo "$1" >&2
  exit 2
}
[[ $# -le 1 && ${1:-} != -* ]] || refuse "usage: $0 [DIRECTORY]"
directory=${1:-release}
version=$(node -p 'require(process.argv[1]).version' "$here/../package.json")
chart=$directory/overlayd-$version.tgz
[ -e "$chart" ] || refuse "$directory contains no release $version. Build it with \"npm run release\"."
repository=$(tar -xzOf "$chart" overlayd/values.yaml | sed -n 's/^  repository: //p')
[[ $repository = */* ]] || refuse "The release in $directory names no registry. Build it again with --registry."
for program in skopeo helm; do
  command -v "$program" >/dev/null || refuse "Pushing a release needs $program. Install it."
done
# Like Docker and containerd, this script expects no TLS from a registry on localhost.
skopeo_flags=() helm_flags=()
[[ $repository != localhost[:/]* ]] || skopeo_flags=(--dest-tls-verify=false) helm_flags=(--plain-http)

# The image is first, so that the registry never has a chart without its image.
skopeo copy --all "${skopeo_flags[@]}" "oci-archive:$directory/overlayd-$version-image.tar" "docker://$repository:$version"
helm push "${helm_flags[@]}" "$chart" "oci://${repository%/*}/charts"
