#!/usr/bin/env bash
# What `npm test` does: installs what the tests need, builds, and runs every tier on the compiled output.
#
#   test/run.sh              all tiers
#   test/run.sh netns docker only these (names below)
#
# sim      simulated clusters: on what the other tiers leave of the processors
# unit     everything else that needs neither root nor other programs, files in parallel
# interop  real serf, memberlist: one file at a time
# netns    hosts as namespaces: two files at a time
# node22   what depends on the version of Node.js, on the newest of version 22, from npm
# node24   the same on version 24
# docker   real Docker engines, as this machine's distribution has them: two files at a time
# newest   the same with the newest engine of Debian's archive, beside the tier docker
#
# A tier that cannot run here is skipped with the reason. OVERLAYD_TEST=required makes that a failure (CI).
# The last line is `N passed, N failed, N skipped`; the exit code is 0 only when nothing failed.
set -uo pipefail
cd "$(dirname "$0")/.."
export PATH="$PATH:/usr/sbin:/sbin" CI="${CI:-}" NO_COLOR=1
exec </dev/null

# Command, or path of what a library package brings → Debian package. All of these are for tests alone.
PACKAGES='ip=iproute2 iptables=iptables ping=iputils-ping ethtool=ethtool iperf3=iperf3 tshark=tshark tcpdump=tcpdump
  serf=serf go=golang-go
  /usr/share/gocode/src/github.com/hashicorp/memberlist=golang-github-hashicorp-memberlist-dev
  busybox=busybox-static dockerd=docker.io docker-compose=docker-compose socat=socat ps=procps capsh=libcap2-bin setpriv=util-linux
  zsh=zsh fish=fish ufw=ufw firewalld=firewalld dbus-daemon=dbus
  chromium=chromium promtool=prometheus
  /lib/systemd/systemd=systemd'

say() { printf -- '-- %s\n' "$*"; }
fail() { say "FAILED: $*"; printf '0 passed, 1 failed, 0 skipped\n'; exit 1; }

is_there() {
  case $1 in
    /*) [ -e "$1" ] ;;
    *) command -v "$1" >/dev/null ;;
  esac
}

install_packages() {
  local missing=() pair policy=/usr/sbin/policy-rc.d made_policy=''
  for pair in $PACKAGES; do
    is_there "${pair%%=*}" || missing+=("${pair##*=}")
  done
  [ ${#missing[@]} -eq 0 ] && return 0
  if [ "$(id -u)" -ne 0 ] || ! command -v apt-get >/dev/null; then
    say "not installed, and not root on Debian to install them: ${missing[*]}"
    return 0
  fi
  say "installing ${missing[*]}"
  # dpkg must start no daemon: the tests start the engines they need, in namespaces of their own.
  if [ ! -e "$policy" ]; then
    printf '#!/bin/sh\nexit 101\n' >"$policy" && chmod 755 "$policy" && made_policy=yes
  fi
  export DEBIAN_FRONTEND=noninteractive
  { apt-get update -qq && apt-get install -y -qq --no-install-recommends "${missing[@]}"; } >"$results/apt.log" 2>&1 ||
    { tail -n 20 "$results/apt.log"; say 'apt-get failed; tests that need these packages will say so'; }
  # Nor at the next boot: firewalld would close ports of this machine.
  for pair in firewalld prometheus; do
    [[ " ${missing[*]} " == *" $pair "* ]] && systemctl disable -q "$pair.service" 2>/dev/null
  done
  [ -n "$made_policy" ] && rm -f "$policy"
  return 0
}

build() {
  if [ ! -e node_modules/.package-lock.json ]; then
    say 'npm ci'
    npm ci --no-audit --no-fund >"$results/npm.log" 2>&1 || { tail -n 30 "$results/npm.log"; fail 'npm ci'; }
  fi
  say 'build'
  npm run --silent build || fail 'the build'
}

# Compiled test files of the sources there are now, so that the output of a removed source is not run.
test_files() {
  find "$@" -name '*.test.ts' 2>/dev/null | sort | sed -e 's|^|build/|' -e 's|\.ts$|.js|'
}

unit_files() {
  test_files test | grep -vE '^build/test/(sim|interop|netns|docker)/'
}

# tier NAME JOBS SECONDS FILE...: raw TAP to $results/NAME.tap, one line a file to the terminal.
tier() {
  local name=$1 jobs=$2 timeout=$3
  shift 3
  if [ $# -eq 0 ]; then
    say "$name: no test file"
    return 0
  fi
  say "$name: $# files"
  echo "1..$#" >"$results/$name.tap"
  printf '%s\n' "$@" | xargs -n 1 -P "$jobs" test/run-file.sh "$results/$name.tap" "$timeout"
  echo $? >"$results/$name.exit"
}

yielding_tier() {
  renice -n 19 "$BASHPID" >/dev/null
  tier "$@"
}

# skipped_tier NAME REASON
skipped_tier() {
  printf 'TAP version 14\n1..1\nok 1 - %s # SKIP %s\n' "$@" >"$results/$1.tap"
  echo 0 >"$results/$1.exit"
}

newest_engine() {
  local folder=$results/engine
  say 'newest: the engine'
  if ! test/docker/newest-engine.sh "$folder"; then
    skipped_tier newest 'it could not be fetched from the archive'
    return 0
  fi
  export PATH="$folder/unpacked/usr/bin:$folder/unpacked/usr/sbin:$PATH" OVERLAYD_TEST_DOCKER="$folder/unpacked/usr/bin/docker"
  tier newest 2 1200 "$@"
}

# other_node NAME FILE...: with the Node.js that the tier is named after.
other_node() {
  local name=$1 folder=$results/$1
  shift
  if packaging/node.sh "${name#node}" "$folder"; then
    PATH="$folder:$PATH" tier "$name" 2 600 "$@"
  else
    skipped_tier "$name" 'npm could not fetch it'
  fi
}

# A busy machine may take longer over everything that a test only waits for.
export OVERLAYD_PATIENCE=${OVERLAYD_PATIENCE:-4}

results=$(mktemp -d "${TMPDIR:-/tmp}/overlayd-test.XXXXXX")
trap 'rm -rf "$results"' EXIT
tiers=${*:-sim unit interop netns node22 node24 docker newest}

install_packages
build
for name in $tiers; do
  case $name in
    sim) mapfile -t files < <(test_files test/sim); yielding_tier sim 1 3000 "${files[@]}" & ;;
    unit) mapfile -t files < <(unit_files); tier unit 2 600 "${files[@]}" ;;
    netns) mapfile -t files < <(test_files test/netns); tier netns 2 600 "${files[@]}" ;;
    interop) mapfile -t files < <(test_files test/interop); tier interop 1 600 "${files[@]}" ;;
    docker) mapfile -t files < <(test_files test/docker); tier docker 2 1200 "${files[@]}" & ;;
    newest) mapfile -t files < <(test_files test/docker); newest_engine "${files[@]}" & ;;
    node22 | node24)
      mapfile -t files < <(test_files test/agent/{io,crypto,dataplane} test/agent/base/small-heap.test.ts test/core-wasm/rings/sealed.test.ts test/netns/node.test.ts)
      other_node "$name" "${files[@]}"
      ;;
    *) fail "no such tier: $name" ;;
  esac
done
wait
node build/test/summary.js "$results"
