#!/usr/bin/env bash
# Fails if a Go program that uses the public API of the latest release would not compile any more.
# That API is the packages client and block, without the names in apidiff-exempt.txt. `make test-api` runs this.
set -euo pipefail
release=$(sed -n 's/.* Release = "\(.*\)"/\1/p' internal/testenv/released.go | tail -n 1)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git archive "$release" | tar x -C "$work"

# changes PACKAGE prints the incompatible ones, each as "PACKAGE.NAME: what".
changes() {
	(cd "$work" && apidiff -allow-internal -w released.api "millrace/$1")
	apidiff -allow-internal -incompatible "$work/released.api" "millrace/$1" | sed -E "s/^- //; s/^\(\*(\w+)\)/\1/; s,^,${1##*/}.,"
}

{
	changes client
	changes block
	changes internal/attr | sed -En '/^attr\.(ACL|Attr|Change|Inode)[.:]/p' # client has aliases of these
} >"$work/changes"

exempt=$(sed 's/#.*//; s/\./\\./g' test/apidiff-exempt.txt | xargs -d '\n' | tr -s ' ' '|' | sed 's/^|//; s/|$//')
if grep -Ev "^client\.($exempt)[.:,]" "$work/changes"; then
	echo "these changes break programs that were written against ${release:0:8}" >&2
	exit 1
fi
echo "the Go API is compatible with ${release:0:8}"
