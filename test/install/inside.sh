#!/bin/bash
# Installs, uses, upgrades and removes the packages. run.sh starts it in a system of its own.
set -euo pipefail
test -d /test/old
export HOME=/root

run() {
	echo "\$ $1"
	timeout 2m bash -euo pipefail -c "$1" || { journalctl --no-pager --lines 20; exit 1; }
}

dropins=/etc/systemd/system/millrace@.service.d
mkdir -p /srv/data /srv/out $dropins
head -c 20M /dev/urandom >/srv/data/shard
printf '[Unit]\nRequiresMountsFor=/srv/data /srv/out\n[Service]\nReadWritePaths=/srv/out\n' >$dropins/out.conf

life() {
	local kind=$1 install=$2 remove=$3 durable=${4:-}
	echo "=== $kind: the first release"
	printf '[Service]\nType=exec\n' >$dropins/old.conf # it does not tell systemd that it is ready
	run "$install /test/old/*.$kind"
	run 'systemctl enable --now millrace@master millrace@worker'
	run 'until millrace status | grep "serves reads *yes"; do sleep 1; done'
	run 'millrace ufs add / file:///srv/data'
	run 'millrace load /'

	echo "=== $kind: the upgrade keeps the cache"
	rm $dropins/old.conf
	run "systemctl stop 'millrace@*'"
	run "$install /test/new/*.$kind"
	run 'systemctl start millrace@master millrace@worker && millrace status --wait 1m >/dev/null'
	run 'systemctl enable --now millrace@gateway'
	run 'setpriv --reuid 65534 --regid 65534 --clear-groups perl -MIO::Socket::UNIX -e "IO::Socket::UNIX->new(shift) or die" /run/millrace/gateway.sock'
	run 'millrace cat /shard | cmp - /srv/data/shard'
	run 'millrace status'
	run 'millrace status -o json | grep -Eo "\"ufs_bytes_read\": ?0,"'

	echo "=== $kind: without masters, nothing holds up the boot"
	run 'systemctl show --value -p Wants multi-user.target | grep -o millrace@worker'
	run '! systemctl show --value -p After multi-user.target | grep millrace@'
	run 'systemctl stop millrace@master && systemctl restart millrace@worker && systemctl start millrace@master'
	run 'millrace status --wait 60s >/dev/null'

	echo "=== $kind: a mount, writing, manuals"
	run 'chown millrace /srv/out && millrace ufs add /out file:///srv/out --ufs-opt write=through'
	run 'cp /usr/share/millrace/mnt-data.mount /etc/systemd/system && systemctl enable --now mnt-data.mount'
	run 'cp /mnt/data/shard /mnt/data/out/ && cmp /srv/data/shard /srv/out/shard'
	run 'man millrace-load | sed -n 1,12p'
	run '. /usr/share/bash-completion/completions/millrace && complete -p millrace'
	run 'systemd-analyze security millrace@worker | tail -n 1'

	echo "=== $kind: native files"
	run 'systemctl show --value -p RequiresMountsFor millrace@worker | grep -o /var/lib/millrace/worker/segments'
	if [ -n "$durable" ]; then
		run "install -d -o millrace '$durable' && sed -i '/^.worker.$/a durable_dir = \"$durable\"' /etc/millrace.toml"
		run 'cp /etc/millrace.toml /test/kept.toml && systemctl restart millrace@worker'
	fi
	run 'millrace ufs add /scratch native: && millrace put /srv/data/shard /scratch/shard'
	run "ls '${durable:-/var/lib/millrace/worker/segments}'/*/*.seg"

	echo "=== $kind: a reload upgrades the mount under an open file"
	local replaced='find /proc/*/exe -lname "*/millrace (deleted)" 2>/dev/null | wc -l'
	exec 3>/mnt/data/scratch/log
	run "printf before, >&3 && $install /test/new/*.$kind && systemctl try-restart 'millrace@*'"
	run "test \$($replaced) = 2 && systemctl reload mnt-data.mount && test \$($replaced) = 1" # the supervisor stays
	run 'echo after >&3'
	exec 3>&-
	run 'millrace cat /scratch/log | grep before,after && millrace rm /scratch/log'

	echo "=== $kind: segments prevent a removal, but no upgrade"
	run 'systemctl disable --now mnt-data.mount && ! mountpoint /mnt/data'
	run "$install /test/new/*.$kind"
	run "if $remove millrace 2>/test/refusal; then exit 1; fi; cat /test/refusal"
	run 'grep -o "drain $(millrace workers ls | sed -n "2s/ .*//p") " /test/refusal'
	run 'systemctl is-active millrace@worker && systemctl is-enabled millrace@worker'

	echo "=== $kind: the forced removal"
	run "MILLRACE_FORCE_REMOVE=1 $remove millrace"
	run "! systemctl is-active 'millrace@*'"
	run "! find /usr /etc/systemd/system/*.wants -name '*millrace*' | grep ."
	[ "$kind" = rpm ] || run '! find /var/cache/millrace/ssd -type f | grep .'

	echo "=== $kind: a new installation has the native files, and without them it can be removed"
	run "$install /test/new/*.$kind"
	[ -z "$durable" ] || run 'cp /test/kept.toml /etc/millrace.toml'
	run 'rm -rf /var/cache/millrace/ssd && systemctl start millrace@master millrace@worker'
	run 'millrace cat /scratch/shard | cmp - /srv/data/shard'
	run 'millrace rm /scratch/shard'
	run "while find /var/{lib,cache}/millrace -name '*.seg' | grep -q .; do sleep 1; done"
	run "$remove millrace"
	rm -rf /var/lib/millrace /var/cache/millrace /srv/out/shard
	userdel millrace
}

# joined PROGRAM: the services of init, which join makes too. This system has only loopback.
joined() {
	local init="$1 init --address 127.0.0.1 --config /test/shared.toml --secret /test/keys --mount '/mnt/100% \$HOME'"
	local pids="systemctl show --value -p MainPID 'millrace*.service'"
	echo "=== init by $1"
	echo 'security.local_roots = ["/srv/data"]' >/test/shared.toml
	echo secret >/test/keys
	run "umask 077; $init --cache '/srv/a cache:1GiB'"
	run 'test "$(systemctl is-enabled millrace@{master,worker,gateway,agent} millrace-mount | sort -u)" = enabled'
	run 'test "$(stat -c %U /proc/$(systemctl show --value -p MainPID millrace@worker) /etc/millrace/secrets/keys | sort -u)" = millrace'
	run 'millrace ufs add / file:///srv/data && millrace doctor'
	run 'setpriv --reuid 65534 --regid 65534 --clear-groups cmp /mnt/100*/shard /srv/data/shard'
	run "before=\$($pids); $init; test \"\$before\" = \"\$($pids)\""
	run "$init --cache '/srv/a cache:2GiB' && millrace workers ls | grep '2.0 GiB'"
	run 'exec 3</mnt/100*/shard; systemctl try-restart "millrace@*"; millrace remount /mnt/100*; cmp - /srv/data/shard <&3'
	run "systemctl stop 'millrace*.service' && systemctl start millrace@{master,worker,gateway,agent} millrace-mount && cmp /mnt/100*/shard /srv/data/shard"
	run 'millrace ufs add /scratch native: && ! millrace leave && millrace leave --force && ! systemctl is-active "millrace*.service"'
	run "$init --cache '/srv/a cache:1GiB' && millrace ufs rm /scratch && millrace leave"
	run '! find /etc/millrace /etc/systemd/system/{,*.wants/}millrace*service /var/lib/millrace "/srv/a cache" /mnt/100* ! -type d 2>/dev/null | grep .'
}

dpkg --extract /test/new/*.deb /root/clone
joined /root/clone/usr/bin/millrace
rm /usr/local/bin/millrace
run 'dpkg --install /test/new/*.deb'
joined millrace
run 'dpkg --purge millrace && rm -rf /var/lib/millrace /var/cache/millrace && userdel millrace'

life deb 'dpkg --install' 'dpkg --purge' '/var/cache/millrace/not a cache' # where a purge deletes
life rpm 'rpm --upgrade --replacepkgs --nodeps' 'rpm --erase'
touch /test/passed
