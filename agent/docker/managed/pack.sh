#!/bin/sh
# Released versions document this path, so scripts may call it.
exec "$(dirname "$0")/../../../packaging/managed-plugin/pack.sh" "$@"
