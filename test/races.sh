#!/usr/bin/env bash
# races.sh COMMAND... runs a command, and fails if any process below it reports a data
# race. An exit status would not tell: tests kill many of the processes that they start.
set -euo pipefail

reports=$(mktemp -d)
trap 'rm -rf "$reports"' EXIT
chmod 1777 "$reports" # some processes run as other users
install -m 644 "$(dirname "${BASH_SOURCE[0]}")/races.supp" "$reports/suppressions"

status=0
GORACE="log_path=$reports/race suppressions=$reports/suppressions atexit_sleep_ms=0" "$@" || status=$?
for report in "$reports"/race.*; do
	[[ -e $report ]] || continue
	cat "$report"
	echo "FAILED: the data race above, in process ${report##*.}; REPEAT ${MILLRACE_REPEAT:-$*}"
	status=1
done
exit "$status"
