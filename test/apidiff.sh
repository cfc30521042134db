#!/usr/bin/env bash
# Fails if a Go program that was written against the latest release would not compile any more.
# Exempt are the packages in internal, bench and test, and methods that were added to the
# generated interfaces of gRPC. `make test-api` runs it.
set -euo pipefail
release=$(sed -n 's/.* Release = "\(.*\)"/\1/p' internal/testenv/released.go | tail -n 1)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# apidiff names each internal package that it leaves out.
quietly() { "$@" 2> >(grep -v '^Ignoring internal package' >&2); }

git archive "$release" | tar x -C "$work"
(cd "$work" && quietly apidiff -m -w released.api millrace)
quietly apidiff -m -incompatible "$work/released.api" millrace >"$work/changes"

if grep -Ev -e '^- (\./|package millrace/)(bench|test)[/.:]' \
	-e '^- \./api\.[A-Za-z]+Service(Client|Server)\.[A-Za-z]+: added$' "$work/changes"; then
	echo "these changes break programs that were written against ${release:0:7}: keep the old names, marked as deprecated" >&2
	exit 1
fi
echo "the Go API is compatible with ${release:0:7}"
