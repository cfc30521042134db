#!/usr/bin/env bash
# Makes a .deb and an .rpm of one program. It runs in the repository's root, after
# `make build`, with nfpm on PATH.
#
#   build.sh PROGRAM ARCH VERSION DIR [CONFIGURATION]
set -euo pipefail
STAGE=$(mktemp -d)
trap 'rm -rf "$STAGE"' EXIT
export STAGE ARCH=$2 PACKAGE_VERSION=$3

cp "$1" "$STAGE/millrace"
cp "${5:-etc/package/millrace.toml}" "$STAGE/millrace.toml"
bin/millrace manuals "$STAGE/man"
gzip -9n "$STAGE"/man/*
for shell in bash fish zsh; do
	bin/millrace completion $shell >"$STAGE/$shell"
done
for packager in deb rpm; do
	nfpm package --config etc/package/nfpm.yaml --packager $packager --target "$4"
done
