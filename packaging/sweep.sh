#!/bin/sh
# sweep UNIT: the unit's ExecStopPost. It kills the unit's remaining processes, as KillMode=mixed would, except
# after an orderly stop within a restart. The old daemon then forwards until the next one takes over.
set -eu
unit=$1

if [ "${EXIT_CODE:-} ${EXIT_STATUS:-}" = 'exited 0' ]; then
  case $(systemctl list-jobs --no-legend "$unit") in *' restart '* | *' start '*) exit ;; esac
fi

# The list of processes is in the unified hierarchy, or else in systemd's own of cgroup v1.
list=''
while IFS=: read -r _ controllers group; do
  case $controllers:$group in
    :*/"$unit") file=/sys/fs/cgroup$group/cgroup.procs ;;
    name=systemd:*/"$unit") file=/sys/fs/cgroup/systemd$group/cgroup.procs ;;
    *) continue ;;
  esac
  [ ! -e "$file" ] || list=$file
done </proc/self/cgroup
[ -n "$list" ] || exit 0

# systemd limits the time of waiting.
while :; do
  is_empty=yes
  while read -r pid; do
    [ "$pid" != $$ ] && [ "$pid" != 0 ] || continue
    is_empty=''
    kill -KILL "$pid" 2>/dev/null || true
  done <"$list"
  [ -z "$is_empty" ] || exit 0
  sleep 0.05
done
