#!/bin/sh
# Nothing is started or restarted: the order of an upgrade spans all hosts of a cluster.
set -e
[ "$1" != abort-remove ] || exit 0
getent passwd millrace >/dev/null ||
	useradd --system --user-group --no-create-home --home-dir /var/lib/millrace --shell /usr/sbin/nologin millrace
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	if systemctl --quiet is-active 'millrace@*'; then
		echo "Millrace's services run the earlier version until they are restarted. If its protocol number differs (millrace version),"
		echo "stop them on all hosts before you start any."
	fi
fi
