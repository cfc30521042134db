#!/usr/bin/env bash
# cluster.sh COMMAND... runs a command beside a Kubernetes cluster of one node, and then
# removes the cluster. `make test-k8s` uses it; `cluster.sh bash` lets you look around.
#
# The cluster has its own network, mount, PID, UTS, IPC and cgroup namespaces. It has no
# route out and changes no setting of the host. Its files are in one temporary
# directory, and its processes in one control group below that of the caller.
#
# The command gets KUBECONFIG, and the node's address in MILLRACE_K8S_NODE. The logs of
# the cluster are in /var/log.
set -euo pipefail

readonly node_ip=10.200.0.1 pods=10.201.0.0/24 services=10.202.0.0/24
readonly state=/var/lib/cluster cni=/usr/lib/cni

die() {
	echo "cluster.sh: $*" >&2
	exit 1
}

# await COMMAND... repeats a command until it succeeds.
await() {
	local end=$((SECONDS + 600))
	until "$@" >/dev/null 2>&1; do
		if ((SECONDS > end)) || [[ -e $state/ended ]]; then
			tail -n 15 /var/log/*.log >&2
			die "gave up waiting for: $*"
		fi
		sleep 2
	done
}

# start PROGRAM ARG... runs a daemon, which ends with the PID namespace.
start() {
	{ "$@" || touch $state/ended; } >"/var/log/$1.log" 2>&1 &
}

hierarchies() { findmnt -rn -t cgroup,cgroup2 -o TARGET,FSTYPE,FS-OPTIONS; }

# own_group TYPE OPTIONS prints the control group of this process in a hierarchy.
own_group() {
	local controllers path
	while IFS=: read -r _ controllers path; do
		if [[ $1 == cgroup2 && -z $controllers || $1 == cgroup && ,$2, == *,$controllers,* ]]; then
			echo "$path"
		fi
	done </proc/self/cgroup
}

clean_up() {
	local group
	if [[ -n $keeper ]]; then
		# The end of a namespace's first process is the end of all others.
		ps -o pid= --ppid "$keeper" | xargs -r kill -KILL || true
		wait "$keeper" || true
	fi
	for group in "${groups[@]}"; do
		find "$group" -depth -type d -delete
	done
	rm -rf --one-file-system "$scratch"
}

outside() {
	local program target type options group status=0
	((EUID == 0)) || die "needs root"
	for program in containerd ctr runc busybox nft dnsmasq ip openssl ps $cni/ptp; do
		command -v "$program" >/dev/null || die "needs $program. On Debian: apt-get install" \
			"containerd runc containernetworking-plugins busybox-static nftables dnsmasq-base iproute2 openssl procps"
	done
	command -v kubelet >/dev/null || die "needs Kubernetes in PATH; make test-k8s installs it in .tools/kubernetes/bin"
	scratch=$(mktemp -d -t millrace-k8s-XXXXXX) groups=() keeper=
	trap clean_up EXIT
	while read -r target type options; do
		group=$target$(own_group "$type" "$options")/${scratch##*/}
		mkdir "$group"
		groups+=("$group")
		if [[ $options == *cpuset* ]]; then
			cat "$group/../cpuset.cpus" >"$group/cpuset.cpus"
			cat "$group/../cpuset.mems" >"$group/cpuset.mems"
		fi
		# By default the whole cluster would get as much of a busy machine as one thread.
		if [[ -e $group/cpu.shares ]]; then echo 4096 >"$group/cpu.shares"; fi
	done < <(hierarchies)
	(
		for group in "${groups[@]}"; do echo $BASHPID >"$group/cgroup.procs"; done
		exec unshare --net --mount --pid --uts --ipc --cgroup --kill-child --mount-proc "$0" --inside "$scratch" "$@"
	) <&0 &
	keeper=$!
	wait "$keeper" || status=$?
	keeper=
	return $status
}

isolate() {
	local scratch=$1 all target type options setting file
	# Copies of the host's FUSE mounts would keep their processes from ending.
	findmnt -ln -o FSTYPE,TARGET | sed -n 's/^fuse\.millrace *//p' | xargs -r -d '\n' umount -lc || true
	mkdir "$scratch"/{lib,log}
	mount --bind "$scratch/lib" /var/lib
	mount --bind "$scratch/log" /var/log
	mount -t tmpfs tmpfs /run
	mkdir -p $state/{cni,hosts,home}

	all=$(hierarchies)
	umount -l /sys
	mount -t sysfs sysfs /sys
	mount -t tmpfs tmpfs /sys/fs/cgroup
	while read -r target type options; do
		mkdir -p "$target"
		mount -t "$type" -o "$options" "$type" "$target"
		if [[ $type == cgroup2 ]]; then # where only leaves may hold processes
			mkdir "$target/init"
			echo $$ >"$target/init/cgroup.procs"
		fi
	done <<<"$all"

	# Only the settings of the network belong to a namespace. The kubelet insists on six
	# others, so it gets files that have its values.
	mount --bind /proc/sys/net /proc/sys/net
	mount --rbind /proc/sys /proc/sys
	mount -o remount,bind,ro /proc/sys
	for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
		kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
		file=$(mktemp -p $state)
		echo "${setting#*=}" >"$file"
		mount --bind "$file" "/proc/sys/${setting%=*}"
	done
	mount --make-rshared / # with the containers: unshare has cut the ties to the host

	hostname node-1
	ip link set lo up
	ip link add node type bridge
	ip address add $node_ip/24 dev node
	ip link set node up
	ip route add $services dev node
	unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
	export HOME=$state/home KUBECONFIG=$state/kubeconfig MILLRACE_K8S_NODE=$node_ip TMPDIR=$scratch
}

control_plane() {
	local token
	token=$(openssl rand -hex 16)
	echo "$token,admin,admin,system:masters" >$state/tokens
	openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kubernetes -addext "subjectAltName=IP:$node_ip,IP:${services%0/*}1" \
		-keyout $state/key -out $state/crt 2>/dev/null
	install -m 600 /dev/stdin "$KUBECONFIG" <<-END
		apiVersion: v1
		kind: Config
		clusters: [{name: test, cluster: {server: "https://$node_ip:6443", certificate-authority: $state/crt}}]
		users: [{name: test, user: {token: "$token"}}]
		contexts: [{name: test, context: {cluster: test, user: test}}]
		current-context: test
	END
	start etcd --data-dir /run/etcd
	start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $node_ip --allow-privileged \
		--service-cluster-ip-range $services --tls-cert-file $state/crt --tls-private-key-file $state/key \
		--token-auth-file $state/tokens --authorization-mode RBAC --kubelet-preferred-address-types InternalIP \
		--service-account-issuer https://kubernetes.default.svc --service-account-key-file $state/key \
		--service-account-signing-key-file $state/key
	await kubectl get --raw /readyz
	start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
		--root-ca-file $state/crt --flex-volume-plugin-dir $state/flex --node-monitor-grace-period 10m
	start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
}

# image ROOT ENTRYPOINT NAME... gives containerd an image of the files in a directory.
image() {
	local root=$1 entrypoint=$2 dir names
	shift 2
	dir=$(mktemp -d)
	names=$(printf '"%s",' "$@")
	tar -C "$root" -cf "$dir/layer.tar" .
	cat >"$dir/config.json" <<-END
		{"os": "linux", "architecture": "$(dpkg --print-architecture)",
		"config": {"Entrypoint": $entrypoint, "Env": ["PATH=/usr/bin:/bin"]},
		"rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <"$dir/layer.tar" | cut -d ' ' -f 1)"]}}
	END
	echo "[{\"Config\": \"config.json\", \"Layers\": [\"layer.tar\"], \"RepoTags\": [${names%,}]}]" >"$dir/manifest.json"
	tar -C "$dir" -c layer.tar config.json manifest.json | ctr -n k8s.io images import - >/dev/null
}

runtime() {
	cat >$state/cni/pods.conflist <<-END
		{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp",
		"ipam": {"type": "host-local", "subnet": "$pods", "routes": [{"dst": "0.0.0.0/0"}]}}]}
	END
	cat >$state/containerd.toml <<-END
		version = 2
		disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "registry.example.com/pause:1"
		restrict_oom_score_adj = true
		disable_apparmor = true
		cni = {bin_dir = "$cni", conf_dir = "$state/cni"}
	END
	start containerd --config $state/containerd.toml
	await ctr version
	install -D "$(command -v busybox)" $state/busybox/bin/busybox
	chroot $state/busybox /bin/busybox --install -s /bin
	install -D "$MILLRACE_BINARY" $state/millrace/usr/bin/millrace
	image $state/busybox null busybox:1.37
	image $state/busybox '["sh", "-c", "trap exit TERM; sleep inf & wait"]' registry.example.com/pause:1
	image $state/millrace '["/usr/bin/millrace"]' registry.example.com/millrace:{1,2}
}

# service_names keeps a file of hosts for each Service, which dnsmasq serves.
service_names() {
	local name address
	kubectl get services --all-namespaces --watch \
		-o 'jsonpath={.metadata.name}.{.metadata.namespace} {.spec.clusterIP}{"\n"}' |
		while read -r name address; do
			[[ $address == None ]] || echo "$address $name.svc.cluster.local" >"$state/hosts/$name"
		done
}

node() {
	cat >$state/kubelet.yaml <<-END
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
		authorization: {mode: AlwaysAllow}
		clusterDNS: [$node_ip]
		clusterDomain: cluster.local
		resolvConf: ""
		failSwapOn: false
		failCgroupV1: false
		oomScoreAdj: 0
		makeIPTablesUtilChains: false
		volumePluginDir: $state/flex
		evictionHard: {memory.available: 100Mi}
		imageGCHighThresholdPercent: 100
	END
	start kubelet --config $state/kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip $node_ip
	await kubectl wait --for condition=Ready node/node-1
	start kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --cluster-cidr $pods --oom-score-adj 0 \
		--conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
	start dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ \
		--listen-address $node_ip --bind-interfaces --hostsdir $state/hosts
	start service_names
	await kubectl get serviceaccount default
}

: "${1:?usage: cluster.sh COMMAND...}" "${MILLRACE_BINARY:?must name the static program millrace}"
if [[ $1 == --inside && $$ == 1 ]]; then
	isolate "$2"
	shift 2
	runtime
	control_plane
	node
	echo "the cluster is up after $SECONDS s"
	"$@"
else
	outside "$@"
fi
