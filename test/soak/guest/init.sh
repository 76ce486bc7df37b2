#!/bin/busybox sh
# The first process of a guest with overlayd's package. It creates the hosts 1 and 2 as network namespaces on
# one link, runs the commands in /script until one fails, and turns the machine off. The commands are the
# functions start, stop and exchange.
/bin/busybox --install -s /bin
export PATH=/usr/bin:/bin:/sbin
mkdir -p /proc /sys /dev /tmp /run/netns
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
modprobe tun

inside() { # NAMESPACE COMMAND...
  local namespace=$1
  shift
  nsenter -F "-n/run/netns/$namespace" -- "$@"
}

add_namespace() {
  touch "/run/netns/$1"
  unshare "--net=/run/netns/$1" -- ip link set lo up
}

add_hosts() {
  ip link add type veth
  for host in 1 2; do
    add_namespace "host$host"
    inside "host$host" sh -c "nsenter -n/proc/1/ns/net -- ip link set veth$((host - 1)) netns \$\$; true"
    inside "host$host" ip address add "192.0.2.$host/24" dev "veth$((host - 1))"
    inside "host$host" ip link set "veth$((host - 1))" up
  done
}

retry() { # COMMAND...
  for _ in $(seq 60); do
    if "$@"; then return; fi
    sleep 1
  done
  echo "= gave up: $*"
  return 1
}

client() { # HOST ARGUMENT...
  local host=$1
  shift
  OVERLAYD_SOCKET=/run/host$host/socket overlayd "$@"
}

# Starts a daemon with only these capabilities and this limit of locked memory, and prints its status as JSON.
# If the variable cgroup names a directory, the daemon runs in that cgroup.
start() { # HOST CAPABILITY,... KIB|unlimited [OPTION...]
  local host=$1 limit=$3 others
  others=$(capsh --decode=1ffffffffff | sed 's/.*=//' | tr , '\n' | grep -ivxE "${2//,/|}" | tr '\n' ,)
  shift 3
  mkdir -p "/run/host$host"
  : >"/tmp/host$host.log"
  (
    ulimit -l "$limit"
    [ -z "${cgroup:-}" ] || echo 0 >"$cgroup/cgroup.procs"
    exec nsenter -F "-n/run/netns/host$host" -- capsh "--drop=${others%,}" --shell=/usr/bin/overlayd -- run --node-name "host$host" \
      --advertise-addr "192.0.2.$host" --socket "/run/host$host/socket" --state-dir "/run/host$host/state" \
      --docker-socket none --host-link off --fast-path on --open "$@"
  ) >>"/tmp/host$host.log" 2>&1 &
  echo $! >"/run/host$host/pid"
  retry grep -q 'is up' "/tmp/host$host.log"
  client "$host" status -o json >/tmp/status
  echo "= $(tr -d '\n' </tmp/status)"
}

stop() { # HOST
  kill "$(cat "/run/host$1/pid")"
  wait "$(cat "/run/host$1/pid")"
}

kernel_frames() { # HOST
  inside "host$1" wget -qO- http://127.0.0.1:9472/metrics | sed -n 's/^overlayd_fast_path_frames_total //p'
}

# Succeeds if the file arrives whole, and the kernels of both hosts have forwarded frames.
download() {
  inside container2 timeout 20 wget -qO /tmp/received http://10.42.0.11/file && cmp /tmp/www/file /tmp/received &&
    [ "$(kernel_frames 1)" -gt 0 ] && [ "$(kernel_frames 2)" -gt 0 ] &&
    inside host2 grep -qE '^ *overlayd-vx: *[0-9]{6}' /proc/self/net/dev
}

# Attaches a container to each host, and sends a file from one to the other until at least 100 kB have come
# through the vxlan device.
exchange() {
  for host in 1 2; do
    add_namespace "container$host"
    client "$host" attach overlay --netns "/run/netns/container$host" --ip "10.42.0.1$host"
  done
  mkdir /tmp/www
  head -c 200000 /dev/urandom >/tmp/www/file
  inside container1 httpd -h /tmp/www
  retry download
  echo '= the kernel forwarded the file'
}

echo
(
  set -e
  add_hosts
  . /script
)
tail -n 40 /tmp/host*.log
poweroff -f
