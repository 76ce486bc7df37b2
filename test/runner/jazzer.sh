#!/usr/bin/env bash
# Unpacks the fuzzer Jazzer.js: jazzer.sh VERSION DIRECTORY
#
# Nothing is installed. Its addon needs glibc 2.38. On an older machine, such as Debian 12, DIRECTORY also
# gets the libraries of Debian 13. "DIRECTORY/with-libc PROGRAM ARGUMENT..." runs Node.js with what it needs.
set -euo pipefail
. "$(dirname "$0")/../../packaging/private-apt.sh"
version=$1
mkdir -p "$2"
cd "$2"

echo '{}' >package.json
npm install --prefix . --ignore-scripts --no-audit --no-fund --loglevel=error "@jazzer.js/core@$version"

if node -e 'require("@jazzer.js/fuzzer")' 2>/dev/null; then
  printf '#!/bin/sh\nexec "$@"\n' >with-libc
else
  apt=(debian_apt "$PWD/apt" trixie "$(dpkg --print-architecture)")
  "${apt[@]}" update
  "${apt[@]}" download libc6 libatomic1 libgcc-s1 libstdc++6
  for package in ./*.deb; do dpkg-deb -x "$package" .; done
  rm -rf apt ./*.deb usr/share

  loader=$(find usr/lib -path '*-linux-gnu/ld-linux*' -print -quit)
  cat >with-libc <<END
#!/bin/sh
top=\${0%/*}
exec "\$top/$loader" --library-path "\$top/${loader%/*}" "\$@"
END
fi
chmod 755 with-libc
