#!/bin/sh
# host added|removed [ROOT]: what a host needs once overlayd's files are there, and before they go. For install.sh, uninstall.sh and
# the Debian package; a host below ROOT does not run.
set -eu
task=$1 root=${2:-}
units=$root/etc/systemd/system
networkd=$root/usr/lib/systemd/network/05-overlayd.network
manager=$root/usr/lib/NetworkManager/conf.d/overlayd.conf
is_running() { [ -z "$root" ] && [ -d /run/systemd/system ]; }

added() {
  # Version 0.1.0 had its units where those of the operator are; these would go first.
  if grep -qs 'Installed by packaging/install.sh' "$units/overlayd.service"; then
    for unit in "$root"/usr/lib/systemd/system/overlayd*; do rm -f "$units/${unit##*/}"; done
  fi
  # Also on a host where overlayd is not enabled: Docker may have networks of it.
  mkdir -p "$units/sockets.target.wants"
  for link in "$units"/sockets.target.wants/overlayd-standby.socket "$units"/sockets.target.wants/overlayd-names.socket \
    "$units"/*.wants/overlayd.service; do
    [ "${link%%.wants*}" = "$units/*" ] || ln -sfn "/usr/lib/systemd/system/${link##*/}" "$link"
  done
  if is_running; then
    systemctl daemon-reload
    systemctl start overlayd-standby.socket overlayd-names.socket
  fi

  # A file of the operator that names tap0 is meant so, and would come too late behind ours.
  owned=$(grep -lsE '^(Name|interface-name)=(.*[ ;])?tap0([ ;]|$)' "$root"/etc/systemd/network/*.network \
    "$root"/etc/NetworkManager/system-connections/* || true)
  if [ -n "$owned" ]; then
    rm -f "$networkd" "$manager"
    echo "tap0 is configured by $owned: left as it is"
  else
    install -D -m 644 "$root/opt/overlayd/network/overlayd.network" "$networkd"
    install -D -m 644 "$root/opt/overlayd/network/overlayd.conf" "$manager"
  fi
}

# Interfaces, routes and firewall rules outlive the daemon. It takes them away itself, when it ends the last time.
clear_host() {
  [ -d /var/lib/overlayd ] || [ -d /sys/class/net/overlayd0 ] || return 0
  log=$(mktemp)
  /opt/overlayd/overlayd run --config /etc/overlayd/overlayd.yaml --remove-taps-on-exit --socket "$log.sock" \
    --docker-socket none --docker-plugin none --metrics-addr none >"$log" 2>&1 &
  if /opt/overlayd/overlayd wait --socket "$log.sock" --for peers=0 --timeout 20s >/dev/null 2>&1 && kill $! && wait $!; then
    rm "$log"
  else
    kill $! 2>/dev/null && wait $! || true
    tail -n 3 "$log" >&2
    echo "overlayd's interfaces stay until the next boot, or \"ip link delete NAME\": $(ls /sys/class/net | grep -E '^(tap|ov)' | tr '\n' ' ')" >&2
  fi
}

removed() {
  if is_running; then
    systemctl disable -q --now overlayd.service overlayd-standby.socket overlayd-names.socket || true
    systemctl clean --what=fdstore overlayd.service 2>/dev/null || true
  fi
  [ -n "$root" ] || clear_host
  rm -f "$units"/*.wants/overlayd* "$networkd" "$manager" "$root/run/systemd/network/05-overlayd.network"
  rm -rf "$root/run/docker/plugins/overlayd.sock" "$root/run/docker/plugins/overlayd" "$root/run/overlayd"
}

"$task"
