# The npm scripts that users type in a clone source this file. If the machine's Node.js is older than
# package.json requires, as that of Debian 13 is, it unpacks the pinned one and puts it first in PATH.

has_needed_node() {
  { sed -n 's/.*"node": ">=\(.*\)".*/v\1/p' package.json && node --version; } | sort -C -V
}

# Node.js needs libatomic, which a minimal Debian lacks. The program gets the path of an unpacked copy, because
# LD_LIBRARY_PATH would not reach the processes that start with an empty environment.
add_libatomic() { # DIRECTORY
  command -v apt-get >/dev/null &&
    test/runner/unpack-packages.sh libatomic1 patchelf "$1/system" >&2 &&
    cp -L "$1"/system/unpacked/usr/lib/*/libatomic.so.1 "$1/" &&
    "$1/system/bin/patchelf" --set-rpath '$ORIGIN' "$1/node"
}

unpack_node() { # DIRECTORY
  echo "overlayd: Node.js $(node --version) is too old, so a newer one is unpacked into $1 ..." >&2
  rm -rf "$1.partial"
  packaging/node.sh "$1.partial" || return
  "$1.partial/node" --version >/dev/null 2>&1 || add_libatomic "$1.partial"
  "$1.partial/node" --version >/dev/null && mv "$1.partial" "$1"
}

if ! has_needed_node; then
  pinned_node=$PWD/.cache/tools/node-$(awk '/^[0-9]/ { print $1; exit }' packaging/node.sha256)
  # After a failure, ready.js names the version that is needed.
  if [ -d "$pinned_node" ] || unpack_node "$pinned_node"; then PATH=$pinned_node:$PATH; fi
fi
