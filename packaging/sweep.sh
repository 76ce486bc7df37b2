#!/bin/sh
# sweep UNIT: the unit's ExecStopPost. It kills the unit's remaining processes, as KillMode=mixed would, except
# after an orderly stop within a restart. The old daemon then forwards until the next one takes over.
set -euf
unit=$1

is_start_queued() {
  case $(systemctl list-jobs --no-legend "$unit") in *' restart '* | *' start '*) ;; *) return 1 ;; esac
}

# True if the next start must wait for a unit that this one is ordered after.
is_start_delayed() {
  earlier_units=$(systemctl show --value -p After "$unit")
  # shellcheck disable=SC2086
  [ -n "$(systemctl list-jobs --no-legend -- $earlier_units)" ]
}

# The unit is inactive while its start waits, so a stop only cancels that start, and runs no ExecStopPost.
kill_when_start_ends() { # PID
  while kill -0 "$1"; do
    is_start_queued || kill -KILL "$1"
    sleep 0.2
  done
} 2>/dev/null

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

if [ "${EXIT_CODE:-} ${EXIT_STATUS:-}" = 'exited 0' ] && is_start_queued; then
  is_start_delayed || exit 0
  remaining=$(cat "$list")
  for pid in $remaining; do
    [ "$pid" != $$ ] && [ "$pid" != 0 ] || continue
    kill_when_start_ends "$pid" &
  done
  exit 0
fi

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
