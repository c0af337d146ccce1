# Usage: . newer_suites.sh
# Points the calling script's apt at Debian's newer suites, and sets $work to a directory that is removed at exit.
# The machine's apt is not changed, because the package lists and the cache are in that directory.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/lists/partial" "$work/archives/partial" "$work/root"
: > "$work/status"
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
for suite in stable sid experimental; do
  echo "deb [signed-by=$keyring] http://deb.debian.org/debian $suite main"
done > "$work/sources.list"
cat > "$work/apt.conf" <<EOF
Dir::Etc::sourcelist "$work/sources.list";
Dir::Etc::sourceparts "/dev/null";
Dir::Etc::preferences "/dev/null";
Dir::State::lists "$work/lists";
Dir::State::status "$work/status";
Dir::Cache "$work";
Acquire::Languages "none";
Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
APT::Sandbox::User "";
EOF
export APT_CONFIG="$work/apt.conf"
apt-get update -qq
