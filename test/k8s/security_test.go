//go:build k8s

package k8s_test

import (
	"fmt"
	"strings"
)

const upgrade = "helm -n millrace upgrade millrace etc/helm --reuse-values --wait=legacy"

// secret returns the command that prints a key of one of the release's Secrets.
func secret(name, key string) string {
	return kube + "get secret millrace-" + name + " -o 'jsonpath={.data." + strings.ReplaceAll(key, ".", `\.`) + "}' | base64 -d"
}

// refused checks that a script fails, and says so in these words.
func (o *operator) refused(script, words string) {
	o.t.Helper()
	out, err := o.try(script)
	if err == nil || !strings.Contains(out, words) {
		o.t.Errorf("%s: got %v, want a refusal with %q\n%s", script, err, words, out)
	}
	fmt.Printf("$ %s\nrefused: %s\n", script, out)
}

// startPod starts one in the namespace "other" that has the program, and a volume at /data.
func (o *operator) startPod(name, volume string) (exec string) {
	o.t.Helper()
	o.apply(fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s, namespace: other}, spec: {terminationGracePeriodSeconds: 0, containers: [
		{name: shell, image: "busybox:1.37", command: [sleep, inf], volumeMounts: [{name: data, mountPath: /data}, {name: bin, mountPath: /usr/bin/millrace}]}],
		volumes: [{name: data, %s}, {name: bin, hostPath: {path: /var/lib/cluster/millrace/usr/bin/millrace}}]}}`, name, volume))
	return "kubectl -n other exec " + name + " -- "
}

func (o *operator) wantNoMount(pod, words string) {
	o.t.Helper()
	events := "kubectl -n other get events --field-selector reason=FailedMount,involvedObject.name=" + pod + " -o jsonpath={..message} | grep -F '" + words + "'"
	o.until(events)
	o.run(events, "kubectl -n other get pod "+pod+" | grep ContainerCreating")
}

func inline(path string) string {
	return "csi: {driver: millrace.csi, volumeAttributes: {path: " + path + "}}"
}

func (o *operator) refuseStrangers() {
	o.step("Pods of another namespace are refused")
	o.run("kubectl create namespace other")
	o.until("kubectl -n other get serviceaccount default")
	const notGranted = `namespace "other" may not mount "/datasets"`
	o.startPod("inline", inline("/datasets"))
	o.startPod("liar", inline(`/datasets, csi.storage.k8s.io/pod.namespace: default, csi.storage.k8s.io/ephemeral: "false"`))
	in := o.startPod("stranger", "emptyDir: {}")
	o.wantNoMount("inline", notGranted)
	o.wantNoMount("liar", notGranted)
	o.until(in + "true")
	const masters = " --masters millrace-master.millrace:7760"
	for _, command := range []string{"ls /datasets", "cat '/datasets/images/class 0/0.jpg'", "mkdir /datasets/new", "ufs rm /datasets"} {
		o.refused(in+"millrace "+command+masters, "security is required")
	}
	worker := o.ask(kube + "get pod -o jsonpath={..podIP}" + component + "worker")
	for _, url := range []string{
		"millrace-master.millrace:7762/api/v1/status", "millrace-master.millrace:7762/metrics", worker + ":7772/debug/pprof/",
		"millrace-gateway.millrace:7790/datasets", "millrace-gateway.millrace:7791/webhdfs/v1/datasets?op=LISTSTATUS",
	} {
		o.refused(in+"wget -O- 'http://"+url+"'", "HTTP/1.1 403")
	}
	o.run(secret("client-tls", "ca.crt") + " | kubectl -n other exec -i stranger -- tee /data/ca.crt >/dev/null")
	o.refused(in+"env MILLRACE_SECURITY_DIR=/data millrace ls /datasets"+masters, "neither a certificate nor a token")
	o.refused(kube+"auth can-i get secret/s3-keys --as system:serviceaccount:millrace:millrace-certs", "no")

	o.step("With a grant they are admitted, and a link does not lead out of it")
	o.run(millrace+"ufs apply /teams native: copies=1", millrace+"mkdir /teams/other", millrace+"mkdir /teams/rival",
		"echo theirs | "+kube+"exec -i millrace-master-0 -- millrace put - /teams/rival/f")
	in = o.startPod("writer", inline("/teams/other"))
	o.until(in + "true")
	o.run(in+"sh -c 'cd /data && echo ours >f && ln -s f near && ln -s ../rival far && grep ours near'", millrace+"cat /teams/other/near | grep ours")
	o.refused(millrace+"cat /teams/other/far/f", "far/f: not found")
	o.startPod("follower", inline("/teams/other/far"))
	o.wantNoMount("follower", "is a symbolic link")
	o.run("kubectl -n other delete pods --all", millrace+"rm -r /teams/other /teams/rival", millrace+"ufs rm /teams")
}

func (o *operator) renewCertificate() {
	o.step("A certificate that is due is renewed, and a lost one is replaced")
	kept := o.ask(secret("master-tls", "tls.crt"))
	o.run("mkdir kept", secret("authority", "ca.crt")+" >kept/ca.crt", "(umask 077; "+secret("authority", "ca.key")+" >kept/ca.key)",
		"millrace certs issue worker millrace --ca kept --dir due --valid 59d",
		kube+"create secret generic millrace-worker-tls --from-file tls.crt=due/worker.crt,tls.key=due/worker.key,due/ca.crt --dry-run=client -o yaml | "+kube+"replace -f -",
		kube+"delete secret millrace-client-tls")
	for _, name := range []string{"worker-tls", "client-tls"} {
		o.until(secret(name, "tls.crt") + " | openssl x509 -checkend $((89 * 86400))")
	}
	if o.ask(secret("master-tls", "tls.crt")) != kept {
		o.t.Fatal("a certificate was replaced before it was due")
	}
}

// closeOpenRelease installs one, and leaves it closed.
func (o *operator) closeOpenRelease() {
	o.step("An open release is closed in two steps")
	o.run("helm -n millrace install millrace etc/helm -f values.yaml --set security.mode=off,master.minReadySeconds=0,worker.minReadySeconds=0 --wait")
	in := o.startPod("stranger", "emptyDir: {}")
	o.until(in + "true")
	stranger := in + "millrace ls /datasets --masters millrace-master.millrace:7760"
	o.run(stranger)
	o.refused("helm -n millrace upgrade millrace etc/helm -f values.yaml", "keep it open with security.mode=off")
	o.run(upgrade + " --set security.mode=permissive")
	o.refused(upgrade+" --set security.mode=required", "restart the mounters and gateways")
	o.run(kube+"delete pods -l 'app.kubernetes.io/component in (mounter,gateway)'", upgrade+" --set security.mode=required")
	o.refused(stranger, "security is required")
	o.run("kubectl delete namespace other --wait=false")
}

func (o *operator) replaceAuthority() {
	o.step("The authority is replaced, and no pod restarts")
	o.run(kube + "delete secret millrace-authority")
	o.until(secret("authority", "ca.crt") + " >new.crt && ! cmp -s new.crt kept/ca.crt")
	o.until("for f in /var/lib/kubelet/pods/*/volumes/*projected/security/ca.crt; do cmp $f new.crt; done")
	o.step("All pods have the new files")
	o.until(millrace + "free /datasets && " + millrace + "load /datasets")
	o.run("kubectl delete job epoch")
	o.follow("Read an epoch")
	o.wantEpoch("epoch")
	o.run("test -z \"$(" + kube + "get pods -o jsonpath={..restartCount} | tr -d '0 ')\"")
}
