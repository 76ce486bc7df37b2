#!/usr/bin/env bash
# manifest.sh FILE [CHART]: writes the plain Kubernetes manifest, which is the Helm chart with its default
# values.
set -euo pipefail
[ $# -eq 1 ] || [ $# -eq 2 ] || { echo "usage: $0 FILE [CHART]" >&2; exit 2; }
here=$(cd "$(dirname "$0")" && pwd)
PATH=$here/../.cache/helm:$PATH
if ! command -v helm >/dev/null; then
  echo 'helm is not installed. Install it, or let "npm test -- packaging/kubernetes" fetch it.' >&2
  exit 1
fi

# The versions of Helm differ in their empty lines.
objects=$(helm template --no-hooks overlayd "${2:-$here/helm}" | sed '1d; /^# Source: /d; /^$/d')
cat >"$1" <<END
# overlayd as the pod network of a Kubernetes cluster: kubectl apply -f overlayd.yaml
# docs/guides/kubernetes.md describes how the nodes get the image, and the settings below.
# Edit your own copy freely. In the repository, "npm run manifest" generates this file from packaging/helm.
$objects
END
