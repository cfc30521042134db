#!/bin/sh
# A purge empties only cache directories, which have a file "format". The masters' state, the
# worker's ID and segments, and the user who owns them stay.
set -e
if [ "$1" = purge ] && [ -d /var/cache/millrace ]; then
	find /var/cache/millrace -xdev -maxdepth 3 -type f -name format -printf '%h\n' | while read -r cache; do
		find "$cache" -xdev -mindepth 1 -delete || true # disks that are mounted below stay
	done
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
