#!/usr/bin/env bash
# Tries what `make package` has made, and prints a transcript: the packages in a clean Debian
# that systemd boots without a network (inside.sh), and the container image.
# It needs root, mmdebstrap, systemd-nspawn and buildah; `make test-install` runs it.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
root=$work/root arch=$(go env GOARCH)

system=.tools/debian.tar
if [ ! -e $system ]; then
	mmdebstrap --quiet --variant=apt --include=systemd,dbus,mount,passwd,man-db,rpm bookworm "$work/debian.tar"
	mv "$work/debian.tar" $system
fi
mkdir -p "$root"/test/{old,new}
tar -xf $system -C "$root"

# The first release knows no gateway and no security.
sed '/^\[gateway\]/,$d' etc/package/millrace.toml >"$work/old.toml"
etc/package/build.sh "$(go run ./test/install/released)" "$arch" 0.0.1 "$root/test/old" "$work/old.toml"
cp bin/packages/*_"$arch".deb bin/packages/*."$(uname -m)".rpm "$root/test/new"
cp test/install/inside.sh "$root/test"
cat >"$root/etc/systemd/system/inside.service" <<UNIT
[Unit]
Wants=dbus.service
SuccessAction=exit
FailureAction=exit
[Service]
ExecStart=/test/inside.sh
StandardOutput=file:/test/transcript
UNIT
timeout 15m systemd-nspawn --quiet --directory "$root" --boot --private-network --register=no --keep-unit \
	--link-journal=no --bind /dev/fuse --console=passive systemd.unit=inside.service &>"$work/boot" || tail "$work/boot"
cat "$root/test/transcript"
test -e "$root/test/passed"

echo '=== the image'
buildah() { command buildah --root "$work/images" --runroot "$work/run" --storage-driver vfs "$@"; }
buildah build --quiet --isolation chroot --build-arg TARGETARCH="$arch" --tag millrace .
image=$(buildah mount "$(buildah from --pull=never millrace)")
mkdir "$image"/{proc,data}
echo 'read in the image' >"$image/data/f"
unshare --net --pid --fork --mount-proc="$image/proc" bash -euxc '
	ip link set lo up
	millrace() { HOME=/var/lib/millrace chroot "$0" /usr/bin/millrace "$@"; }
	millrace up file:///data --memory 0 --log-level error &
	millrace status --wait 60s >/dev/null
	for try in {1..100}; do millrace stat /f &>/dev/null && break || sleep 0.2; done
	millrace cat /f | cmp - "$0/data/f"' "$image"
echo '=== passed'
