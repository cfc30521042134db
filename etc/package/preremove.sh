#!/bin/sh
# At a removal, as opposed to an upgrade, dpkg says "remove" and rpm says 0.
set -e
[ "$1" = remove ] || [ "$1" = 0 ] || exit 0

# The worker's data_dir, durable_dir and extra_durable_dirs. The default counts also if the configuration is broken.
directories() {
	echo /var/lib/millrace/worker
	env -i HOME=/var/lib/millrace /usr/bin/millrace config show --config /etc/millrace.toml |
		grep -E '^worker\.(data_dir|durable_dir|extra_durable_dirs) ' | grep -oE '"[^"]*"' | tr -d '"' | sed '/^$/d'
	sed -nE "s/^MILLRACE_WORKER_(DATA|DURABLE)_DIR=[\"']?([^\"']+).*/\2/p" /etc/millrace/environment
	sed -nE "s/^MILLRACE_WORKER_EXTRA_DURABLE_DIRS=[\"']?([^\"']+).*/\1/p" /etc/millrace/environment | tr , '\n'
}

[ "$MILLRACE_FORCE_REMOVE" = 1 ] || directories 2>/dev/null | while read -r dir; do
	for segment in "$dir"/*/*.seg "$dir"/segments/*/*.seg; do
		[ -e "$segment" ] || continue
		folder=${segment%/*}
		cat >&2 <<-END
			millrace is not removed: $folder holds bytes of native or write-back files.
			Move them to other workers first, and wait until it has no *.seg files:
			  millrace workers drain ${folder##*/} --config /etc/millrace.toml
			Or set MILLRACE_FORCE_REMOVE=1. They then stay on the disk, but files that have no
			other copy cannot be read until this worker runs again.
		END
		exit 1
	done
done

if [ -d /run/systemd/system ]; then
	systemctl stop 'millrace@*'
	systemctl --quiet disable millrace@.service
fi
