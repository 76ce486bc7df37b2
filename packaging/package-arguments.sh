# deb.sh and rpm.sh read this file. It sets $architecture (amd64 or arm64), $directory and $version from their
# arguments, which are [--arch ARCHITECTURE] [DIRECTORY].
usage() {
  echo "usage: $0 [--arch amd64|arm64] [DIRECTORY]" >&2
  exit 2
}
architecture=$(uname -m)
case ${1:-} in
  --arch=*) architecture=${1#*=} && shift ;;
  --arch) architecture=${2:-} && shift 2 || usage ;;
esac
[[ $# -le 1 && ${1:-} != -* ]] || usage
case $architecture in
  amd64 | x86_64) architecture=amd64 ;;
  arm64 | aarch64) architecture=arm64 ;;
  *) usage ;;
esac
directory=$(cd "${1:-.}" && pwd)
version=$(sed -n 's/^  "version": "\(.*\)",$/\1/p' "$here/../package.json")
