#!/bin/sh
# Responds to one HTTP request from Docker on stdin and stdout, while overlayd is down
# (overlayd-standby.socket).
#
# Requests that allocate are refused with the reason. Requests that release succeed, so that containers can be
# stopped and removed: overlayd reconciles its state with Docker when it is back. While overlayd restarts, the
# call waits, and Docker is redirected to the same path, where overlayd's own socket is by then.
set -u
export LC_ALL=C
plugin=/run/docker/plugins/overlayd.sock
failure=/run/overlayd/failure
restart_max_seconds=10
start_max_seconds=180
polls_per_second=5

answer() { # STATUS JSON
  printf 'HTTP/1.1 %s\r\nContent-Type: application/vnd.docker.plugins.v1.2+json\r\nConnection: close\r\n\r\n%s\n' "$1" "$2"
  exit 0
}

is_back() {
  [ -S "$plugin" ] && [ ! -L "$plugin" ]
}

# True from the request for a start or restart until its end. The unit can be inactive meanwhile, because its
# start waits for other units to stop or to start.
is_start_queued() {
  case $(systemctl list-jobs --no-legend overlayd.service) in *start*) ;; *) return 1 ;; esac
}

# overlayd was up a moment ago, and systemd will start it again. After a crash, it has no job for that yet.
# Both times are of systemd's clock, which unlike /proc/uptime stops while the host sleeps.
has_just_ended() {
  state='' ended_us=0 changed_us=0
  while IFS='=' read -r key value; do
    case $key in
      ActiveState) state=$value ;;
      ActiveExitTimestampMonotonic) ended_us=$value ;;
      StateChangeTimestampMonotonic) changed_us=$value ;;
    esac
  done <<EOF
$(systemctl show overlayd.service -p ActiveState -p ActiveExitTimestampMonotonic -p StateChangeTimestampMonotonic)
EOF
  case $state in activating | deactivating) ;; *) return 1 ;; esac
  [ "$ended_us" -gt 0 ] && [ $(((changed_us - ended_us) / 1000000)) -lt $restart_max_seconds ]
}

is_release() {
  case $path in
    /NetworkDriver.Leave | /NetworkDriver.Delete* | /NetworkDriver.Revoke* | /IpamDriver.Release*) ;;
    *) return 1 ;;
  esac
}

should_wait() { # SECONDS_SO_FAR
  if is_back || [ -e "$failure" ]; then return 1; fi
  # A release does not wait for a queued start, which may itself wait until Docker has stopped its containers.
  if ! is_release && [ "$1" -lt $start_max_seconds ] && is_start_queued; then return 0; fi
  [ "$1" -lt $restart_max_seconds ] && has_just_ended
}

cr=$(printf '\r')
read -r _ path _
length=0
while read -r name value && [ "${name%"$cr"}" != '' ]; do
  case $name in [Cc]ontent-[Ll]ength:) length=${value%"$cr"} ;; esac
done
# Read the whole request. Otherwise closing the connection would reset it and discard the response.
head -c "$length" >/dev/null

# Requests to which overlayd always gives the same response (agent/runtimes/docker/driver/server.ts).
case $path in
  /Plugin.Activate) answer '200 OK' '{"Implements":["NetworkDriver","IpamDriver"]}' ;;
  /NetworkDriver.GetCapabilities) answer '200 OK' '{"Scope":"local","ConnectivityScope":"global"}' ;;
  /IpamDriver.GetCapabilities) answer '200 OK' '{"RequiresMACAddress":false,"RequiresRequestReplay":false}' ;;
  /IpamDriver.GetDefaultAddressSpaces)
    answer '200 OK' '{"LocalDefaultAddressSpace":"overlayd-local","GlobalDefaultAddressSpace":"overlayd-global"}'
    ;;
  /NetworkDriver.EndpointOperInfo) answer '200 OK' '{"Value":{}}' ;;
  /NetworkDriver.Discover*) answer '200 OK' '{}' ;;
esac

polls=0
while should_wait $((polls / polls_per_second)); do
  sleep 0.2
  polls=$((polls + 1))
done
if is_back; then
  printf 'HTTP/1.1 307 Temporary Redirect\r\nLocation: %s\r\nContent-Length: 0\r\nConnection: close\r\n\r\n' "$path"
  exit 0
fi

if is_release; then answer '200 OK' '{}'; fi
reason='"overlayd is not running. \"systemctl status overlayd\" shows why, \"systemctl start overlayd\" starts it"'
[ -e "$failure" ] && reason=$(cat "$failure")
answer '500 Internal Server Error' "{\"Err\":$reason}"
