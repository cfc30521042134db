#!/bin/sh
# The masters' state and the user who owns it stay, even at a purge.
set -e
if [ "$1" = purge ] && [ -d /var/cache/millrace ]; then
	find /var/cache/millrace -xdev -mindepth 1 -delete || true # disks that are mounted below stay
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
