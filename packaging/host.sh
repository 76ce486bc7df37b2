#!/bin/sh
# host TASK [ROOT]: the steps of installing and uninstalling that install.sh, uninstall.sh and the Debian package share.
# With ROOT they apply to the files of a host that is not running.
#
#   added     after the files were put in place: configuration, sockets, and files for network managers
#   advise    prints the next step for the operator
#   activate  restarts the service if it is running; otherwise the same as advise
#   removed   before the files are deleted; fails while overlayd is in use, unless OVERLAYD_FORCE=1
set -eu
task=$1 root=${2:-}
units=$root/etc/systemd/system
networkd=$root/usr/lib/systemd/network/05-overlayd.network
manager=$root/usr/lib/NetworkManager/conf.d/overlayd.conf
has_systemd() { [ -z "$root" ] && [ -d /run/systemd/system ]; }
is_service_up() {
  has_systemd || return 1
  case $(systemctl is-active overlayd.service) in inactive | failed) return 1 ;; esac
}

added() {
  # The file is not a conffile of the package, because dpkg would stop an upgrade to ask about an edited one.
  [ -e "$root/etc/overlayd/overlayd.yaml" ] ||
    install -m 600 "$root/opt/overlayd/overlayd.yaml" "$root/etc/overlayd/"

  # The first release put its units into /etc, where they would override the current ones.
  if grep -qs 'Installed by packaging/install.sh' "$units/overlayd.service"; then
    for unit in "$root"/usr/lib/systemd/system/overlayd*; do rm -f "$units/${unit##*/}"; done
  fi
  # The sockets are enabled even if the service is not, because Docker may have networks of overlayd.
  mkdir -p "$units/sockets.target.wants"
  for link in "$units"/sockets.target.wants/overlayd-standby.socket "$units"/sockets.target.wants/overlayd-names.socket \
    "$units"/*.wants/overlayd.service; do
    [ "${link%%.wants*}" = "$units/*" ] || ln -sfn "/usr/lib/systemd/system/${link##*/}" "$link"
  done
  if has_systemd; then
    systemctl daemon-reload
    systemctl start overlayd-standby.socket overlayd-names.socket
  fi

  # If the operator configures tap0 on purpose, overlayd's files must not override that.
  owned=$(grep -lsE '^(Name|interface-name)=(.*[ ;])?tap0([ ;]|$)' "$root"/etc/systemd/network/*.network \
    "$root"/etc/NetworkManager/system-connections/* || true)
  if [ -n "$owned" ]; then
    rm -f "$networkd" "$manager"
    echo "tap0 is configured by $owned: it is left unchanged"
  else
    install -D -m 644 "$root/opt/overlayd/network/overlayd.network" "$networkd"
    install -D -m 644 "$root/opt/overlayd/network/overlayd.conf" "$manager"
  fi
}

advise() {
  if is_service_up; then
    echo 'The service still runs the previous version. Restart it; containers keep their interfaces:'
    echo '  systemctl restart overlayd'
  elif [ -e "$root/var/lib/overlayd/identity" ]; then
    echo 'The service is not running. To start it with the configuration and state that this host has:'
    echo '  systemctl enable --now overlayd'
  else
    echo 'Next step:'
    echo '  overlayd init          on the first host; it creates a cluster and prints a token'
    echo '  overlayd join TOKEN    on every other host'
  fi
}

activate() {
  if is_service_up; then
    systemctl try-restart overlayd.service
    echo 'overlayd was upgraded and restarted. "overlayd doctor" checks it.'
  else
    advise
  fi
}

release() {
  flags=''
  is_service_up || flags=--service-stopped
  if [ "${OVERLAYD_FORCE:-}" = 1 ]; then
    /opt/overlayd/cleanup release --force $flags || true
  elif ! /opt/overlayd/cleanup release $flags; then
    forced='/opt/overlayd/uninstall --force'
    [ ! -e /var/lib/dpkg/info/overlayd.prerm ] || forced='OVERLAYD_FORCE=1 apt remove overlayd'
    echo 'overlayd was not removed. To disconnect the containers, remove these networks and uninstall anyway:' >&2
    echo "  $forced" >&2
    exit 1
  fi
}

removed() {
  [ -n "$root" ] || release
  if has_systemd; then
    systemctl disable -q --now overlayd.service overlayd-standby.socket overlayd-names.socket || true
    systemctl clean --what=fdstore overlayd.service 2>/dev/null || true
    systemctl reset-failed overlayd.service 2>/dev/null || true
  fi
  [ -n "$root" ] || /opt/overlayd/cleanup clear ||
    echo "The interfaces and firewall rules of overlayd may remain until the next boot." >&2
  rm -f "$units"/*.wants/overlayd* "$networkd" "$manager" "$root/run/systemd/network/05-overlayd.network"
  rm -rf "$root"/run/docker/plugins/overlayd.sock* "$root/run/docker/plugins/overlayd" \
    "$root/run/overlayd" "$root/run/overlayd-names.sock"
}

"$task"
