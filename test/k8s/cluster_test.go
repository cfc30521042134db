//go:build k8s

package k8s_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const (
	kube      = "kubectl -n millrace "
	millrace  = kube + "exec millrace-master-0 -- millrace "
	component = " -l app.kubernetes.io/component="
	// The processes of mounts. Those of the host are outside of this PID namespace.
	mounts = "pgrep -f '^/usr/bin/millrace mount '"
	// Every open of this volume asks a master, and every direct read a worker.
	uncached = "csi: {driver: millrace.csi, volumeAttributes: {path: /uncached}}"
)

func TestCluster(t *testing.T) {
	o := newOperator(t)
	o.run("kubectl get nodes -o wide")
	o.follow("Install")
	// When the node shuts down, the kubelet stops pods of this priority after all others.
	o.run("test $(" + kube + "get pods -l '!job-name,app.kubernetes.io/component!=certs' --no-headers -o custom-columns=:.spec.priority | sort -n | sed -n 1p) -ge 2000000000")
	o.follow("Read an epoch")
	o.wantEpoch("epoch")
	o.run(millrace + "free /datasets")
	o.follow("Make a token")
	o.follow("Load, then train")
	o.wantEpoch("train")
	o.run("kubectl logs job/load")
	o.wantNothingLeft()

	o.refuseStrangers()
	o.wantNothingLeft()

	o.step("A reader gets its files from the worker of its node")
	o.startReader("reader", "persistentVolumeClaim: {claimName: images}", "")
	o.wantPassthrough()

	o.step("The plugin is deleted")
	pid := o.ask(mounts + " --newest")
	o.run(kube+"delete pod"+component+"plugin", kube+"rollout status daemonset/millrace-plugin")
	o.wantReading("reader")
	o.run("test $(" + mounts + " --newest) = " + pid)

	o.step("The mount's process is killed, and once its supervisor")
	for _, which := range []string{" --newest", " --newest", " --oldest", " --newest"} {
		o.run("kill -9 " + o.ask(mounts+which))
		o.wantReading("reader")
	}
	o.run(kube + "logs daemonset/millrace-mounter | grep -oE '(after|pause)=.*'")

	o.step("A second reader needs a master for each open, and a worker for each read")
	o.run(millrace + "ufs apply /uncached s3://datasets/images freshness=always verify=always endpoint=http://$MILLRACE_K8S_NODE:9000" +
		" access_key_env=UFS_DATASETS_ACCESS_KEY secret_key_env=UFS_DATASETS_SECRET_KEY")
	o.startReader("direct", uncached, "iflag=direct")
	authority := o.ask(secret("authority", "ca.key") + " | sha256sum")
	o.follow("Upgrade")
	o.wantUpgraded()
	o.wantReading("reader", "direct")
	o.writeCheckpoint()

	o.renewCertificate()
	o.upgradeMounter()
	o.wantReading("reader", "direct")

	o.step("One pod is killed, and the node is drained of the other")
	o.run("kubectl delete pod direct --force --grace-period 0", "kubectl drain node-1 --force --pod-selector app=reader")
	o.wantNothingLeft()
	o.run("kubectl uncordon node-1")

	o.step("The mounter is deleted under a pod")
	o.apply(strings.Replace(strings.Replace(o.blocks["epoch.yaml"], "name: epoch", "name: idle", 1), "cd /data &&", "trap exit TERM; sleep inf & wait;", 1))
	const look = "kubectl exec job/idle -- ls /data"
	o.until(look)
	o.run(kube + "delete pod" + component + "mounter")
	o.until(look)
	o.run(look, "kubectl delete job idle")
	o.wantNothingLeft()

	o.stopAndUpgrade()

	o.step("Uninstall, keeping the masters' claims")
	o.run("helm -n millrace uninstall millrace --wait --cascade foreground")
	o.run("test '" + authority + "' = \"$(" + secret("authority", "ca.key") + " | sha256sum)\"")
	o.closeOpenRelease()
	o.replaceAuthority()
	o.run("helm -n millrace uninstall millrace --wait --cascade foreground", kube+"delete secret millrace-metrics-tls")
	o.follow("Make certificates")
	o.step("Install with certificates of our own and a StatefulSet of workers, and upgrade that")
	const values = " millrace etc/helm -f values.yaml -f values-results.yaml -f values-stateful.yaml -f values-secure.yaml" +
		" --set worker.resources.requests.cpu=250m --wait=legacy"
	o.run("helm -n millrace install"+values, millrace+"access ls | grep training")
	o.run("! millrace ls / --masters $(" + kube + "get service millrace-master -o jsonpath={.spec.clusterIP}):7760")
	o.startReader("direct", uncached, "iflag=direct")
	o.run("helm -n millrace upgrade" + values + " --set image.tag=2")
	o.wantUpgraded()
	o.wantReading("direct")
	o.writeCheckpoint()
	o.run("kubectl delete pod direct", millrace+"status")
	o.wantNothingLeft()
}

// stopAndUpgrade has the mounter look like one of a release, whose pods have no protocol number.
func (o *operator) stopAndUpgrade() {
	o.step("An upgrade to another protocol number is refused beside an old mounter, and works after a stop")
	o.run(millrace+"load /datasets", kube+"label pod"+component+"mounter millrace/protocol-")
	o.refused(upgrade, "speaks protocol 1")
	o.follow("Stop the cluster")
	o.run(upgrade, millrace+"status --wait 2m", millrace+"du --cached /datasets | grep 100")
}

// upgradeMounter does so twice, under a program whose descriptor and working directory a restarted mount would lose.
func (o *operator) upgradeMounter() {
	o.step("The mounter is upgraded under the readers")
	o.run(`kubectl exec direct -- sh -c 'cd /data && f=$(find . -type f | head -n 1) && exec 3<"$f" || exit; ` +
		`(until [ -e /dev/shm/go ]; do sleep 1; done; cmp - "$f" <&3 && touch /dev/shm/ok) >/dev/null 2>&1 &'`)
	for _, memory := range []string{"200Mi", "201Mi"} {
		old := o.ask(kube + "get pod -o name" + component + "mounter")
		o.run(upgrade+" --set node.liveUpgrade=true"+
			" --set node.mounterResources.requests.cpu=10m --set node.mounterResources.requests.memory="+memory,
			kube+"wait --for delete --timeout 3m "+old, kube+"logs daemonset/millrace-mounter | grep 'took the mount over'")
	}
	o.run("kubectl exec direct -- touch /dev/shm/go")
	o.until("kubectl exec direct -- test -e /dev/shm/ok")
}

func (o *operator) writeCheckpoint() {
	o.step("A pod writes to a dynamic volume")
	const dir = buckets + "/results/volumes/pvc-checkpoints"
	remove := o.provision("checkpoints", "results")
	o.run("kubectl apply -f dynamic.yaml", "kubectl wait job/save --for condition=Complete --timeout 2m",
		"grep -x weights "+dir+"/model", "kubectl delete -f dynamic.yaml")
	remove()
	o.run("test ! -e " + dir)
}

// wantEpoch checks that a Job has printed the checksums of all files.
func (o *operator) wantEpoch(job string) {
	o.t.Helper()
	o.ask("kubectl wait --for condition=Complete --timeout 5m job/" + job)
	if got := slices.Sorted(strings.SplitSeq(o.ask("kubectl logs job/"+job), "\n")); !slices.Equal(got, o.sums) {
		o.t.Fatalf("%s read %q, want %q", job, got, o.sums)
	}
	fmt.Printf("%s: all %d checksums are right\n", job, len(o.sums))
}

func (o *operator) startReader(name, volume, flags string) {
	o.t.Helper()
	o.apply(strings.NewReplacer("NAME", name, "VOLUME", volume, "FLAGS", flags).Replace(string(read(o.t, "testdata/reader.yaml"))))
	o.run("kubectl wait --for condition=Ready --timeout 2m pod/" + name)
	o.wantReading(name)
}

// wantReading checks that readers finish a whole further epoch, and never had an error.
func (o *operator) wantReading(pods ...string) {
	o.t.Helper()
	for _, pod := range pods {
		logs := "kubectl logs " + pod
		o.until(fmt.Sprintf("%s | grep -vx epoch || (( $(%[1]s | wc -l) >= %s + 2 ))", logs, o.ask(logs+" | wc -l")))
		log := o.ask(logs)
		if rest := strings.TrimSpace(strings.ReplaceAll(log, "epoch", "")); rest != "" {
			o.t.Fatalf("%s: %s", pod, rest)
		}
		fmt.Printf("%s: %d epochs compared byte by byte, no error\n", pod, strings.Count(log, "epoch"))
	}
}

func (o *operator) wantPassthrough() {
	o.t.Helper()
	// Only the master that a mount reports to has its counters.
	const counted = "for i in 0 1 2; do " + millrace + "status --masters millrace-master-$i:7760; done | grep 'passthrough *[1-9]'"
	o.until(counted)
	o.run(counted)
}

// wantUpgraded checks that all pods but mounter and gateway are new, and that none crashed.
func (o *operator) wantUpgraded() {
	o.t.Helper()
	const pods = kube + "get pods --no-headers -l '!job-name' -o custom-columns=" +
		":.metadata.name,:.status.startTime,:.spec.containers[0].image,:.status.containerStatuses[0].restartCount"
	o.run(pods)
	for line := range strings.Lines(o.ask(pods)) {
		f := strings.Fields(line)
		stays := strings.Contains(f[0], "mounter") || strings.Contains(f[0], "gateway")
		if stays == strings.HasSuffix(f[2], ":2") || f[3] != "0" {
			o.t.Fatal("wrong image, or restarts:", line)
		}
	}
}

func (o *operator) wantNothingLeft() {
	o.t.Helper()
	o.until("! { " + mounts + " || grep fuse.millrace /proc/mounts || compgen -G '/var/lib/millrace/*/mounter/volumes/*' ||" +
		" compgen -G '/var/lib/kubelet/pods/*/volumes/*csi/*/mount'; }")
	fmt.Println("no process, mount or directory of a volume is left")
}
