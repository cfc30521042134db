#!/usr/bin/env bash
# fetch.sh DIR puts promtool and prometheus into DIR. They come from Debian 12's package,
# because building them takes ten minutes. apt checks the signature. Nothing is installed,
# and root is not needed.
set -euo pipefail

# Debian replaces its revisions with each security update, so only this part is pinned.
version=2.42.0

mkdir -p "$1"
to=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

options=(-qq -o "APT::Sandbox::User=$(id -un)")
if ! apt-get "${options[@]}" download "prometheus=$version+*" 2>/dev/null; then
	# The host's package lists are missing or old.
	mkdir -p lists/partial cache
	options+=(-o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work/cache")
	apt-get "${options[@]}" update
	apt-get "${options[@]}" download "prometheus=$version+*"
fi
dpkg-deb --extract prometheus_*.deb package
install package/usr/bin/prometheus package/usr/bin/promtool "$to"
