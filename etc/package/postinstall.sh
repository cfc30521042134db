#!/bin/sh
# Nothing is started or restarted: a cluster is upgraded one process at a time, which a
# package manager that runs on all hosts at once does not see to.
set -e
[ "$1" != abort-remove ] || exit 0
getent passwd millrace >/dev/null ||
	useradd --system --user-group --no-create-home --home-dir /var/lib/millrace --shell /usr/sbin/nologin millrace
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	if systemctl --quiet is-active 'millrace@*'; then
		echo "Millrace's services run the earlier version until: systemctl try-restart 'millrace@*'"
	fi
fi
