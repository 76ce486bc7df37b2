# Defines private_apt DIRECTORY ARGUMENT...: apt-get with its lists and downloads in DIRECTORY, not in this machine's /var.
#
# It reads a copy of the machine's settings without their hooks, which update and delete files of the machine.
private_apt() {
  local directory=$1
  shift
  mkdir -p "$directory"/{lists/partial,cache/archives/partial}
  {
    apt-config dump | grep -vE '^[^ ]*(Pre|Post)-Invoke'
    echo 'Dir::Etc::Parts "/dev/null"; Dir::Etc::Main "/dev/null";'
  } >"$directory/apt.conf"
  APT_CONFIG=$directory/apt.conf apt-get -qq -o APT::Sandbox::User="$(id -un)" -o Debug::NoLocking=true \
    -o Dir::State::Lists="$directory/lists" -o Dir::State::Extended_States="$directory/extended_states" \
    -o Dir::Cache="$directory/cache" -o Dir::Log="$directory" "$@"
}
