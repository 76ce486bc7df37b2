#!/usr/bin/env bash
# tree.sh DIRECTORY NODE [ARCH]: lays out overlayd's installed files below DIRECTORY. Run it after the build.
# NODE is the path of the host's Node.js, or "bundled" to put the pinned one into /opt/overlayd/node. With
# "bundled", ARCH (x64 or arm64) may name another architecture than this machine's.
#
#   /opt/overlayd             the program, readable to all: the units see no home directory
#   /usr/bin/overlayd         the command
#   /etc/overlayd             empty until host.sh adds the configuration; 0700, because it may hold keys
#   /usr/lib/systemd/system   the service, the standby socket for Docker, and the helper that opens DNS
#                             sockets in containers
#   /usr/libexec/netavark     the plugin for Podman
#   /opt/cni/bin              the plugin for CNI, which is also in /usr/lib/cni
#   /usr/share, /usr/lib      manual page, completion for bash, zsh and fish, dissector for Wireshark
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
out=$1 node=$2
own_arch=$(uname -m | sed 's/x86_64/x64/; s/aarch64/arm64/')
arch=${3:-$own_arch}
machine=$(echo "$arch" | sed 's/x64/x86_64/; s/arm64/aarch64/')
umask 022
program=$out/opt/overlayd

# The launchers use $node, and the plugins use $plugin_node. This script runs $main_now with $node_now.
plugin_node=$node node_now=$node main_now=$program/build/agent/main.js
if [ "$node" = bundled ]; then
  NODE_ARCH=$arch "$here/node.sh" "$program/node"
  node='$program/node/node' plugin_node=/opt/overlayd/node/node node_now=$program/node/node
fi
if [ "$arch" = "$own_arch" ]; then
  "$node_now" "$here/copy-program.js" "$program"
else
  # The bundled Node.js cannot run here, so only its ELF header (e_machine) shows a wrong NODE_DIST.
  case "$arch $(od -An -tu2 -j18 -N2 "$node_now" | tr -d ' ')" in
    'x64 62' | 'arm64 183') ;;
    *) echo "The Node.js for the package is not built for $arch. Set NODE_DIST to an unpacked node-VERSION-linux-$arch." >&2; exit 1 ;;
  esac
  node_now=node main_now=$here/../build/agent/main.js
  node "$here/copy-program.js" "$program" "$arch"
fi

# Without the flag, SIGUSR1 would open the debugger of Node.js to every local user.
launcher() { # NAME SCRIPT
  cat >"$program/$1" <<END
#!/bin/sh
trap '' USR1
program=\$(dirname "\$(readlink -f "\$0")")
[ -x "$node" ] || { echo "overlayd: Node.js is missing: $node" >&2; exit 1; }
exec "$node" --disable-sigusr1 "\$program/build/agent/$2" "\$@"
END
  chmod 755 "$program/$1"
}
launcher overlayd main.js
launcher names-helper overlay/names/helper.js
launcher cleanup uninstall/main.js
install -m 755 "$here/standby.sh" "$program/standby"
install -m 755 "$here/launch.sh" "$program/launch"
install -m 755 "$here/sweep.sh" "$program/sweep"
install -m 755 "$here/reload.sh" "$program/reload"
install -m 755 "$here/host.sh" "$program/host"
cp -r "$here/network" "$here/firewall" "$here/selinux" "$program/"
install -d "$out/usr/bin"
ln -s ../../opt/overlayd/overlayd "$out/usr/bin/overlayd"

OVERLAYD_SOCKET=/run/overlayd/overlayd.sock "$node_now" "$main_now" plugins install --root "$out" --prefix /usr \
  --node "$plugin_node" >/dev/null

install -d -m 700 "$out/etc/overlayd"
install -m 644 "$here/overlayd.yaml" "$program/"
install -D -m 644 -t "$out/usr/lib/systemd/system" "$here"/overlayd*.{service,socket}

install -D -m 644 "$here/../build/overlayd.1" "$out/usr/share/man/man1/overlayd.1"
gzip -9n "$out/usr/share/man/man1/overlayd.1"
completion() { # SHELL FILE
  install -d "$out/usr/share/$(dirname "$2")"
  "$node_now" "$main_now" completion "$1" >"$out/usr/share/$2"
}
completion bash bash-completion/completions/overlayd
completion zsh zsh/vendor-completions/_overlayd
completion fish fish/vendor_completions.d/overlayd.fish
for library in "/usr/lib/$machine-linux-gnu" /usr/lib64 /usr/lib; do
  if [ -d "$library" ] || [ "$arch" != "$own_arch" ]; then break; fi
done
install -D -m 644 "$here/../agent/dissector/overlayd.lua" "$out$library/wireshark/plugins/overlayd.lua"
