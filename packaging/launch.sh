#!/usr/bin/env bash
# launch COMMAND...: the main process of the unit. It runs the daemon, forwards signals, and ends like it.
#
# systemd starts the next daemon only when the main process has ended. In a restart, this script therefore
# ends early, and the old daemon forwards until the next one takes over (agent/run/handover/launcher.ts).

# systemd sends SIGCONT right after its signals. That one has no trap, because bash can then miss the first.
pass() {
  [ -n "$!" ] || exit 0
  kill -s "$1" $! && kill -s CONT $!
} 2>/dev/null
for signal in TERM HUP ABRT QUIT; do
  # shellcheck disable=SC2064
  trap "pass $signal" "$signal"
done
# SIGINT is the unit's RestartKillSignal. The daemon responds when only its packet thread is left.
trap 'pass USR2' INT
trap 'exit 0' USR2
# Operators send SIGUSR1 to dockerd for a stack dump. It has no meaning here, and must not end the unit.
trap '' USR1

(
  export LAUNCHER_PID=$$ LISTEN_PID=$BASHPID WATCHDOG_PID=$BASHPID
  [ "${SYSTEMD_EXEC_PID:-}" != $$ ] || SYSTEMD_EXEC_PID=$BASHPID
  # The daemon raises the CPU priority only of a session that it has to itself.
  exec setsid "$@"
) &
daemon=$!

# The stored descriptors would keep the interfaces and namespaces of removed containers alive.
for ((fd = 3; fd < 3 + ${LISTEN_FDS:-0}; fd++)); do exec {fd}>&-; done

# Each signal interrupts the wait.
while kill -0 "$daemon"; do wait "$daemon"; done 2>/dev/null
wait "$daemon"
status=$?

if ((status > 128)); then
  trap - $((status - 128))
  kill -n $((status - 128)) $$
fi
exit "$status"
