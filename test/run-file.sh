#!/usr/bin/env bash
# Runs one compiled test file: run-file.sh STREAM SECONDS FILE
#
# Appends its TAP to STREAM as a subtest and prints its verdict; after a failure also what failed and its stderr, which holds the logs
# of its daemons. Plain Node starts a file at a third of the CPU time that `tap run` takes for hooks that no test here uses.
set -uo pipefail
stream=$1 seconds=$2 file=$3
out=$(mktemp "$stream.XXXXXX")
trap 'rm -f "$out" "$out.err"' EXIT

began=$(date +%s%3N)
# tap's own limit comes first, and names the test. In the foreground, so that Ctrl-C reaches it.
TAP_TIMEOUT=$seconds timeout --foreground -k 10 $((seconds + 30)) node --enable-source-maps "$file" >"$out" 2>"$out.err"
status=$?
verdict='not ok'
[ $status -eq 0 ] && grep -aqE '^1\.\.[1-9]' "$out" && verdict=ok
point="$verdict - $file # time=$(($(date +%s%3N) - began))ms"

exec 3>>"$stream"
flock 3
{
  echo "# Subtest: $file"
  awk '{ print "    " $0 }' "$out"
  echo "$point"
  [ "$verdict" = ok ] || printf '  ---\n  exitCode: %s\n  ...\n' $status
} >&3
echo "$point"
if [ "$verdict" != ok ]; then
  { grep -a -m 3 -A 35 '^ *not ok' "$out"; tail -n 100 "$out.err"; } | sed 's/^/#   /'
  exit 1
fi
