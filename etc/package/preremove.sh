#!/bin/sh
# At a removal, as opposed to an upgrade, dpkg says "remove" and rpm says 0.
set -e
if [ -d /run/systemd/system ] && { [ "$1" = remove ] || [ "$1" = 0 ]; }; then
	systemctl stop 'millrace@*'
	systemctl --quiet disable millrace@.service
fi
