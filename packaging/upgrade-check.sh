#!/bin/sh
# Refuses an upgrade that would cut this host off, keep the new daemon from starting, or open a port. It
# prints each cause with its fix, exits with 1, and changes nothing.
#
# install.sh runs this script, and the packages contain its text, because it must run before they unpack
# anything. Only the installed program is on the disk then, and that may be of any release. The script
# therefore reads the JSON of that program's commands, which has one field on a line in every release. It
# needs no Node.js, and no awk, which a minimal Fedora lacks.
#
# A new condition is a function that calls "refuse", and a line at the end of this file.
set -u
PATH=$PATH:/usr/sbin:/sbin
export LC_ALL=C

# A test compares this with PREVIOUS_RELEASE in proto/versions.ts.
previous_release=0.8.0
removed_settings='range-lease wire-version'
program=/opt/overlayd
config=/etc/overlayd/overlayd.yaml
response_max_seconds=15
is_refused='' may_upgrade_together=''

refuse() { # LINE...
  [ -n "$is_refused" ] || echo 'overlayd cannot be upgraded yet. The installed version stays as it is.'
  is_refused=yes
  printf '%s\n' '' "$@"
} >&2

is_older() { # VERSION OTHER_VERSION
  ! printf '%s\n' "$2" "$1" | sort -C -V
}

# Joins the lines of its input, and names at most ten.
listed() {
  sort -u | sed '11s/.*/and others/; 11q' | tr '\n' ',' | sed 's/,$//; s/,/, /g'
}

# Prints a top-level value of the configuration file, or nothing.
setting() { # KEY
  sed -n "s/^[\"']\{0,1\}$1[\"']\{0,1\} *: *//p" "$config" 2>/dev/null |
    sed "s/[[:space:]]#.*//; s/[[:space:]]*\$//; s/^[\"']\(.*\)[\"']\$/\1/"
}

# An image that is built in a chroot shares the kernel, and often /proc and /run, with another system.
is_chroot() {
  [ -d /proc/1 ] || return 0
  [ -e /proc/1/root/. ] && ! [ /proc/1/root/. -ef / ]
}

has_systemd() { [ -d /run/systemd/system ]; }

is_service_up() {
  has_systemd || return 1
  case $(systemctl is-active overlayd.service) in active | activating | deactivating | reloading) ;; *) return 1 ;; esac
}

is_state_locked() {
  [ -e "$state/lock" ] || return 1
  flock -n -E 75 "$state/lock" true 2>/dev/null
  [ $? = 75 ]
}

# Prints the JSON of a command, and fails unless that is complete. The exit status does not tell, because a
# daemon that is not ready causes 1 too.
ask() { # COMMAND...
  json=$(timeout -s KILL $response_max_seconds "$program/overlayd" "$@" --socket "$socket" -o json </dev/null) || true
  case $json in '['*']' | '{'*'"version": '*'}') printf '%s\n' "$json" ;; *) return 1 ;; esac
} 2>/dev/null

# Prints each object of a JSON list on one line, without its nested fields.
objects() {
  sed -n '/^    "/H; /^  }/{ x; s/\n */ /g; p; s/.*//; x; }'
}

# Sets $status and $peers, which stay empty if no daemon runs. $members gets the line "VERSION NAME" for each
# other host that is up, with the version 0 if that is unknown. A member of Serf has no "protocol".
ask_daemon() {
  status='' peers='' members=''
  if [ -S "$socket" ] && status=$(ask status); then
    peers=$(ask peers) || { refuse_silent_daemon; return; }
  elif is_service_up || is_state_locked; then
    refuse_silent_daemon
    return
  fi
  members=$(printf '%s\n' "$peers" | objects | grep -E ' "state": "(alive|suspect)"' | grep -E ' "(protocol|incompatible)": ' |
    sed 's/^ "name": "\([^"]*\)".* "version": "\([0-9][0-9A-Za-z.+-]*\)".*/\2 \1/; t; s/^ "name": "\([^"]*\)".*/0 \1/')
}

refuse_silent_daemon() {
  refuse "overlayd is running, but does not respond on $socket, so the state of its cluster is unknown."
  if is_service_up; then
    printf '%s\n' 'Stop it, repeat the upgrade, and start it again:' '  systemctl stop overlayd' '  systemctl start overlayd'
  else
    echo 'It does not run as the service. Stop its process or container, and repeat the upgrade.'
  fi >&2
}

# Prints the lines of $members whose version is older than the given one.
members_before() { # VERSION
  for version in $(printf '%s\n' "$members" | cut -d' ' -f1 | sort -u); do
    ! is_older "$version" "$1" || printf '%s\n' "$members" | grep "^$version "
  done
}

running_version() {
  printf '%s\n' "$status" | sed -n 's/^  "version": "\(.*\)".*/\1/p'
}

check_versions() {
  old=$(members_before $previous_release | sed 's/^0 /unknown version /; s/^\(unknown version\|[^ ]*\) \(.*\)/\2 (\1)/' | listed)
  [ -n "$old" ] || return 0
  refuse "The new version works only with hosts of $previous_release or newer, but these hosts are up: $old." \
    "Upgrade all hosts to $previous_release first."
  may_upgrade_together=yes
}

# Prints the hosts of a closed cluster whose addresses have leases, and fails if the daemon does not respond.
hosts_with_leases() {
  ranges=$(ask networks ranges) && settings=$(ask config show) || return
  self=$(printf '%s\n' "$status" | sed -n 's/^  "node": "\(.*\)".*/\1/p')

  ! printf '%s\n' "$settings" | objects | grep ' "key": "range-lease"' | grep -qv ' "from": "default"' || printf '%s\n' "$self"
  # A range file without an allocation has the life 0.
  for id in $(printf '%s\n' "$status" | sed -n 's/^      "id": "\([0-9a-f]*\)".*/\1/p'); do
    for file in "$state/ranges/$id"-[46].json; do
      [ ! -e "$file" ] || grep -qE '"isEndless":true|"life":0[,}]' "$file" || printf '%s\n' "$self"
    done
  done

  # Without leases, only an ephemeral host or a Kubernetes Node has a backup host, which the JSON calls a
  # guardian. The JSON does not tell a Node from another host.
  ! printf '%s\n' "$status" | grep -q '^      "name": "pods"' || return 0
  dependent=$(printf '%s\n' "$peers" | objects | sed -n 's/^ "name": "\([^"]*\)".* "ephemeral": true.*/\1/p')
  printf '%s\n' "$ranges" | sed -n '/^ *"host": /h; /^ *"guardians": \[$/{ g; s/^ *"host": "\(.*\)".*/\1/p; }' |
    grep -vxF -e "$self" -e "$dependent" || true
}

# Until 0.10.0: hosts of 0.8.0 can use address leases, and then cannot allocate addresses together with newer hosts.
# The upgrade of the last such host ends that mixture, so it passes.
check_leases() {
  [ -n "$(members_before 0.9.0)" ] && is_older "$(running_version)" 0.9.0 || return 0
  cause='The new version has no address leases, and cannot allocate addresses together with hosts that use them.'
  if is_older "$(running_version)" 0.4.0; then
    refuse "$cause" "This host runs $(running_version), which always uses them. Upgrade it to $previous_release first."
  elif ! printf '%s\n' "$status" | grep -q '^    "access": "closed"'; then
    refuse "$cause" 'This cluster uses them, because it is not closed. Close it, and repeat the upgrade a minute later:' \
      '  overlayd init --adopt'
  elif leased=$(hosts_with_leases); then
    [ -n "$leased" ] || return 0
    refuse "$cause" "These hosts still have leases: $(printf '%s\n' "$leased" | listed)." \
      'Remove the setting "range-lease" from every host that has it, and restart overlayd there.' \
      'Start the hosts that are down, or remove them with "overlayd peers rm HOST".' \
      'The leases end when all hosts have been up for a minute. Then repeat the upgrade.'
  else
    refuse_silent_daemon
    return
  fi
  may_upgrade_together=yes
}

# Prints the command line and the variables of the service.
service_settings() {
  has_systemd || return 0
  systemctl show -p ExecStart -p Environment overlayd.service
  systemctl show -p EnvironmentFiles overlayd.service | sed -n 's/^EnvironmentFiles=\(.*\) (.*/\1/p' |
    while read -r file; do grep -sv '^[[:space:]]*[#;]' "$file"; done
}

check_settings() {
  for key in $removed_settings; do
    variable=OVERLAYD_$(echo "$key" | tr a-z- A-Z_)
    cause="The setting \"$key\" was removed, and the new version does not start with it."
    if sed 's/\(^\|[[:space:]]\)#.*//' "$config" 2>/dev/null | grep -qE "(^|[{,[:space:]])[\"']?$key[\"']? *:"; then
      refuse "$cause" "Delete it from $config."
    fi
    if service_settings | grep -qE -e " --$key[ =]" -e "(^|[=\" ])$variable=[^\" ]"; then
      refuse "$cause" "Delete --$key or $variable from the service, whose files \"systemctl cat overlayd\" shows." \
        'Then run "systemctl daemon-reload".'
    fi
  done
}

# Whether the file, the service, or the flags of a daemon outside the service give the setting a value whose
# start matches. The first pattern is for YAML and JSON, and the second for flags and variables.
has_setting() { # KEY PATTERN_IN_FILE PATTERN_IN_SERVICE
  variable=OVERLAYD_$(echo "$1" | tr a-z- A-Z_)
  sed 's/\(^\|[[:space:]]\)#.*//' "$config" 2>/dev/null | tr '\n' ' ' |
    grep -qE "(^|[{,[:space:]])[\"']?$1[\"']? *: *[\"']?($2)" && return
  service_settings | grep -qE -e " --$1[ =]($3)" -e "(^|[=\" ])$variable=[\"']?($3)" && return
  # The flags of the service may have changed since its start.
  [ -n "$status" ] && ! is_service_up && ask config show | objects | grep " \"key\": \"$1\"" |
    grep -E ' "from": "(--|OVERLAYD_)' | grep -qE " \"value\": [\"']?($2)"
}

has_switch() { # KEY
  yes='1|[Tt][Rr][Uu][Ee]|[Yy][Ee][Ss]|[Oo][Nn]'
  has_setting "$1" "$yes" "$yes" || service_settings | grep -qE " --$1( |\$)"
}

# Up to 0.8.0, the daemon accepted more threads than it started.
check_workers() {
  above_4='[5-9]|[1-9][0-9]'
  if has_setting io dgram dgram && has_setting workers "[2-4]|$above_4" "[2-4]|$above_4"; then
    refuse 'The new version does not start with "workers" above 1 while "io" is dgram, which has one thread.' \
      'Delete the setting "workers", which has no effect there.'
  elif has_setting workers "$above_4" "$above_4"; then
    refuse 'The new version does not start with "workers" above 4.' \
      'Set "workers" to 4, which is the number of threads that this host already has.'
  fi
}

# Up to 0.8.0, "encrypted: false" had no effect, and every host accepted it. A network has a key of that name too,
# so only the top level of the file counts.
check_encrypted() {
  ! has_switch init && ! has_switch kubernetes || return 0
  cause='The new version accepts the setting "encrypted" only together with "init", and does not start with it.'
  if setting encrypted | grep -qix false; then
    refuse "$cause" "Delete the line \"encrypted: false\" at the top level of $config. It has no effect on this host."
  fi
  if service_settings | grep -qiE '(^|[=" ])OVERLAYD_ENCRYPTED=["'\'']?(0|false|no|off)'; then
    refuse "$cause" 'Delete OVERLAYD_ENCRYPTED from the service, whose files "systemctl cat overlayd" shows.' \
      'Then run "systemctl daemon-reload".'
  fi
}

# The new daemon runs alone without a membership or a keyring, and refuses to start if it expects other hosts
# (agent/cluster/enrolment/access.ts). The state decides, because the daemon may be stopped.
check_open_cluster() {
  [ ! -e "$state/cluster.json" ] && ! has_switch open || return 0
  if has_setting gossip-encryption transition transition; then
    cause='This host accepts gossip without its keyring, because "gossip-encryption" is "transition".'
  elif has_setting keyring '[^ ]' '[^" ]' || has_switch init || has_setting join '[^:]*ovd1\.' '[^;]*ovd1\.'; then
    return 0
  elif grep -qs '"name"' "$state/peers.json" "$state/roster.json"; then
    cause='This host is in an open cluster, which any machine can join and control.'
  elif has_setting join '[^[ ]|\[ *[^] ]' '[^" ]'; then
    cause='This host joins other hosts by address, so its cluster is open to any machine.'
  else
    return 0
  fi
  refuse "$cause" \
    'The new version allows that only with the setting "open". Close the cluster while all its hosts run:' \
    '  overlayd init --adopt' \
    "Or keep it open with this line in $config on every host, also if you upgrade all hosts together:" \
    '  open: true'
}

# Whether a rule's --dport or --dports matches the port.
matches_port() { # RULE PORT
  case $1 in *' --dport '* | *' --dports '*) ;; *) return 1 ;; esac
  ports=${1#* --dport* }
  is_listed=no
  for range in $(echo "${ports%% *}" | tr , ' '); do
    [ "$2" -lt "${range%:*}" ] || [ "$2" -gt "${range#*:}" ] || is_listed=yes
  done
  case $1 in *' ! --dport'*) [ $is_listed = no ] ;; *) [ $is_listed = yes ] ;; esac
}

# Prints the denials that name a mesh port as 0.3.0 showed it: by the virtual IP, or by the host's port.
old_denials() { # SAVED_RULES HOST_PORTS
  printf '%s\n' "$1" | grep -E '^-A DOCKER-USER .*-j (DROP|REJECT)' | while read -r rule; do
    case $rule in
      *' ! -d '*) ;;
      *' -d 240.0.0.1/32 '* | *' -d fd8e:6f76:6c64::f001/128 '*) printf '%s\n' "$rule" && continue ;;
      *' -d '*) continue ;;
    esac
    for port in $2; do
      matches_port "$rule" "$port" && printf '%s\n' "$rule" && break
    done
  done
}

may_have_old_rules() {
  [ -e "$state/epoch" ] && is_older "$installed" 0.9.0 && ! grep -qs '"copiesMeshRules": *false' "$state/upgrade.json"
}

# Up to 0.3.0, a rule could close a mesh port by the host's port. The releases from 0.4.0 to 0.8.0 keep such a
# rule in force with a copy in OVERLAYD-MESH. That chain is missing before 0.4.0, and from a boot until the
# daemon starts, so the rules themselves decide then. A rule for the virtual IP counts even without a copy,
# because the new daemon does not start with it (agent/overlay/ports/first-start.ts).
check_firewall() {
  saved=$({ iptables-save; ip6tables-save; } 2>/dev/null)
  rules=$(printf '%s\n' "$saved" | grep '^-A OVERLAYD-MESH .*-j DROP' | sed 's/OVERLAYD-MESH/DOCKER-USER/')
  installed=$(sed -n 's/^  "version": "\(.*\)",$/\1/p' "$program/package.json")
  if [ -z "$rules" ] && may_have_old_rules; then
    host_ports=$(grep -so '"hostPort":[0-9]*' "$state/mesh-ports.json" | cut -d: -f2)
    [ -z "$status" ] || is_older "$installed" 0.4.0 || host_ports=''
    rules=$(old_denials "$saved" "$host_ports")
    ! command -v iptables-save >/dev/null || iptables-save >/dev/null 2>&1 ||
      refuse 'The firewall rules cannot be read, so it is unknown whether the upgrade would open a mesh port.' \
        'Run "iptables-save", and correct the error that it prints.'
  fi
  [ -n "$rules" ] || return 0

  refuse "The upgrade would open mesh ports, because these firewall rules name the host's side of them:" \
    "$(printf '%s\n' "$rules" | sed 's/^/  /')" \
    'Rewrite them and their exceptions, also in fail2ban and ufw-docker: replace "--dport PORT" with' \
    '"-m conntrack --ctorigdstport PORT", and leave out the address 240.0.0.1 or fd8e:6f76:6c64::f001.'
  if [ -e "$state/upgrade.json" ]; then
    echo "Then set \"copiesMeshRules\" to false in $state/upgrade.json, and restart overlayd."
  elif ! is_older "$installed" 0.4.0; then
    echo 'Then restart overlayd.'
  fi >&2
}

[ -e "$program/overlayd" ] && ! is_chroot || exit 0
state=$(setting state-dir) socket=$(setting socket)
state=${state:-/var/lib/overlayd} socket=${socket:-/run/overlayd/overlayd.sock}

ask_daemon
check_versions
check_leases
[ -z "$may_upgrade_together" ] || refuse \
  'Or upgrade all hosts together. Containers keep running, but their traffic can pause until overlayd is back:' \
  '  systemctl stop overlayd     on all hosts, before you upgrade any' \
  '  systemctl start overlayd    on each host, after its upgrade'
check_open_cluster
check_settings
check_workers
check_encrypted
check_firewall
[ -z "$is_refused" ]
