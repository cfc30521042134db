#!/bin/sh
# The conditions of all tests, and of all processes that they start.

# Most of them live for seconds with a small heap, which Go would collect all the time.
export GOGC=400
# Each S3 client would parse this host's certificates, and needs none of them.
unset AWS_CA_BUNDLE
# After any event Go's runtime would wake every 20 µs, in each of dozens of processes.
{ echo 1000000 >/proc/self/timerslack_ns; } 2>/dev/null
# A process that wakes waits for its turn, which saves a third of the context switches.
chrt --batch --pid 0 $$ 2>/dev/null

# Otherwise a test that makes a mount namespace would keep the mounts of other packages alive in it.
unshare --mount true 2>/dev/null && exec unshare --mount "$@"
exec "$@"
