package k8s_test

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"millrace/internal/must"
	"millrace/internal/protocol"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/launch"
)

// helm runs a command on the chart, with the first values of the page.
func helm(t *testing.T, dir, command, flags string) (string, error) {
	t.Helper()
	args := strings.Fields(command + " etc/helm --kube-version 1.34.3 -n millrace -f values.yaml " + flags)
	cmd := exec.CommandContext(t.Context(), testenv.Tool(t, "helm/bin/helm"), args...)
	var stderr strings.Builder
	cmd.Dir, cmd.Env, cmd.Stderr = dir, []string{"HOME=" + dir}, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", errors.Join(err, errors.New(string(out)+stderr.String()))
	}
	return string(out), nil
}

func TestChart(t *testing.T) {
	testmode.Long(t)
	dir, blocks := unpackPage(t)
	var whole, all []string
	for name, text := range blocks {
		if strings.HasPrefix(name, "values-") {
			whole = append(whole, "-f", name)
		} else if strings.HasSuffix(name, ".yaml") && name != "values.yaml" {
			all = append(all, text)
		}
	}
	for _, flags := range []string{
		"",
		strings.Join(whole, " "),
		"-f testdata/everything.yaml -f values-monitoring.yaml",
		"--set gateway.webhdfs=true,security.mode=off",
		"--set master.replicas=1,csi.enabled=false,gateway.enabled=false,underStores=null",
		"--set security.certManager.enabled=true,security.certManager.issuerRef.name=vault,security.mode=permissive",
	} {
		_, err := helm(t, dir, "lint --strict", flags)
		must.OK(t, err)
		manifests, err := helm(t, dir, "template cache", flags)
		must.OK(t, err)
		checkPods(t, manifests)
		all = append(all, manifests)
	}
	validate := validator(t)
	out, err := validate(strings.Join(all, "\n---\n"))
	t.Log(out)
	must.OK(t, err)
	if out, err := validate(strings.Replace(blocks["epoch.yaml"], "mountPropagation", "spreading", 1)); err == nil || !strings.Contains(out, "spreading") {
		t.Errorf("the schemas let an unknown field pass: %s", out)
	}
}

// checkPods checks what no schema knows: that the program takes each container's settings,
// that its volumes exist, and that only the mounter is privileged.
func checkPods(t *testing.T, manifests string) {
	t.Helper()
	files := map[any]string{} // Helm puts ConfigMaps first
	for d := yaml.NewDecoder(strings.NewReader(manifests)); ; {
		var o object
		err := d.Decode(&o)
		if errors.Is(err, io.EOF) {
			break
		}
		must.OK(t, err)
		name, pod := at(o, "metadata.name"), at(o, "spec.template.spec")
		if data, _ := o["data"].(object); data["millrace.toml"] != nil {
			files[name] = data["millrace.toml"].(string)
		}
		if labels, ok := at(o, "spec.template.metadata.labels").(object); ok && labels["millrace/protocol"] != strconv.Itoa(protocol.Number) {
			t.Errorf("%s has the labels %v, and the program protocol %d", name, labels, protocol.Number)
		}
		for _, c := range slices.Concat(list(pod, "containers"), list(pod, "initContainers")) {
			var env launch.Environ
			for _, e := range list(c, "env") {
				if value, ok := at(e, "value").(string); ok {
					env = append(env, at(e, "name").(string)+"="+strings.ReplaceAll(value, "$(POD_NAME)", name.(string)+"-0"))
				}
			}
			src := launch.Sources(env)
			src.File, src.Data = "millrace.toml", []byte(files[name])
			if _, _, err := launch.Load(src); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			for _, m := range list(c, "volumeMounts") {
				if named(slices.Concat(list(pod, "volumes"), list(o, "spec.volumeClaimTemplates")), at(m, "name")) == "" {
					t.Errorf("%s has no volume for %v", name, m)
				}
			}
			if privileged, _ := at(c, "securityContext.privileged").(bool); privileged != (at(c, "name") == "mounter") {
				t.Errorf("%s: privileged is %t", name, privileged)
			}
		}
	}
	if len(files) != 2 {
		t.Errorf("%d configurations, want those of masters and workers", len(files))
	}
}

// TestDefaults is about what the chart adds by itself, because of other values.
func TestDefaults(t *testing.T) {
	testmode.Long(t)
	dir, _ := unpackPage(t)
	for _, c := range []struct {
		flags, text string
		want        int
	}{
		{"", "free_share = 0.2\n", 1},
		{"-f values-stateful.yaml", "free_share", 0},
		{`--set-json worker.tiers=[{"medium":"ssd","size":"1Gi","hostPath":"/c","options":{"free_share":0.05}}]`, "free_share = 0.05\n", 1},
		{"", "DAC_OVERRIDE", 0},
		{"", "azure.workload.identity", 0},
		{"", "--inline-path", 0},
		{"-s templates/master.yaml", `MILLRACE_SECURITY_MODE, value: "required"`, 1},
		{"-s templates/master.yaml --set security.mode=null", `MILLRACE_SECURITY_MODE, value: "required"`, 1},
		{"-s templates/master.yaml --set security.mode=false", `MILLRACE_SECURITY_MODE, value: "off"`, 1}, // a bare off
		{"--set security.mode=off,security.certManager.enabled=true", "-tls", 0},
		{"-f values-monitoring.yaml", "metrics-tls, key: tls.", 2},
		{"-f values-monitoring.yaml -f values-secure.yaml", "metrics-tls, key: client.", 2},
		{"", "args: [csi, certs", 1},
		{"--set security.mode=off", "args: [csi, certs", 0},
		{"-f values-secure.yaml", "args: [csi, certs", 0},
		{"--set security.certManager.enabled=true", "args: [csi, certs", 0},
		{`--set-json serviceAccount.annotations={"azure.workload.identity/client-id":"1"}`, `azure.workload.identity/use: "true"`, 2},
		{"-f values-native.yaml", `["ufs","apply","/scratch","native:","copies=3","quota_bytes=500GiB"]`, 1},
		// All that a checkpoint passes through is stopped last: master, worker, gateway, plugin and mounter.
		{"", "priorityClassName: system-node-critical", 5},
		{"-s templates/worker.yaml -f values-stateful.yaml", "priorityClassName: system-node-critical", 1},
		{"-s templates/worker.yaml --set priority.className=mine", "priorityClassName: mine", 1},
		{"-s templates/worker.yaml --set priority.className=mine,worker.priorityClassName=other", "priorityClassName: other", 1},
		{"--set priority.className=mine", "priorityClassName: system-node-critical", 2},
		{"--set csi.enabled=false", "kind: ResourceQuota", 1},
		{"--set priority.className=mine,csi.enabled=false", "system-node-critical", 0},
		{"--set priority.className=mine,csi.enabled=false,worker.priorityClassName=system-node-critical", "kind: ResourceQuota", 1},
		{"--set master.priorityClassName=a,worker.priorityClassName=a,gateway.enabled=false,csi.enabled=false", "system-node-critical", 0},
		{"-s templates/gateway.yaml --set gateway.credentialsSecret=s", "publishNotReadyAddresses: true", 1},
		{"--set underStores.x.uri=file:///x,underStores.x.volume.hostPath.path=/x", `"add":["CHOWN","DAC_OVERRIDE","FOWNER"],"drop":["ALL"]`, 2},
	} {
		manifests, err := helm(t, dir, "template", c.flags)
		must.OK(t, err)
		if got := strings.Count(manifests, c.text); got != c.want {
			t.Errorf("with %q, %q stands %d times, want %d", c.flags, c.text, got, c.want)
		}
	}
}

// TestWorkers checks what native files need of workers. The places are those of earlier releases:
// an upgrade may neither move the data nor change the claims, which are immutable.
func TestWorkers(t *testing.T) {
	testmode.Long(t)
	dir, _ := unpackPage(t)
	const claim = "map[metadata:map[name:data] spec:map[accessModes:[ReadWriteOnce] resources:map[requests:map[storage:20Gi]]]]"
	for flags, want := range map[string]string{
		"":                                   "path:/var/lib/millrace/millrace.millrace/worker ",
		"--set worker.storage.hostPath=null": "path:/var/lib/millrace/millrace.millrace/worker ", // as with --reuse-values
		"-f values-native.yaml":              "path:/mnt/durable/millrace.millrace/worker ",
		"-f values-stateful.yaml":            claim,
	} {
		manifests, err := helm(t, dir, "template millrace", "-s templates/worker.yaml "+flags)
		must.OK(t, err)
		var workers object // Helm puts them last
		must.OK(t, yaml.Unmarshal([]byte(manifests[strings.LastIndex(manifests, "\n---\n"):]), &workers))
		pod := at(workers, "spec.template.spec")
		container := list(pod, "containers")[0]
		for _, c := range [][2]string{
			{manifests, `data_dir = "/var/lib/millrace/worker"`},
			{named(list(container, "volumeMounts"), "data"), "mountPath:/var/lib/millrace "},
			{named(slices.Concat(list(pod, "volumes"), list(workers, "spec.volumeClaimTemplates")), "data"), want},
			{named(list(container, "env"), "MILLRACE_CLUSTER_HOST_ID"), "fieldPath:spec.nodeName"},
		} {
			if !strings.Contains(c[0], c[1]) {
				t.Errorf("with %q, got %s, want %s", flags, c[0], c[1])
			}
		}
		if s := at(workers, "spec.updateStrategy"); s != nil {
			t.Errorf("with %q, the update strategy is %v, want the default: one at a time", flags, s)
		}
		if want == claim && !strings.Contains(manifests, "maxUnavailable: 1\n") {
			t.Error("a StatefulSet of workers has no disruption budget of one")
		}
	}
}

// named prints the first item of that name; "" if there is none.
func named(items []any, name any) string {
	for _, v := range items {
		if at(v, "name") == name || at(v, "metadata.name") == name {
			return fmt.Sprint(v)
		}
	}
	return ""
}

func TestWrongValues(t *testing.T) {
	testmode.Long(t)
	dir, _ := unpackPage(t)
	for values, want := range map[string]string{
		"image.repository=":           "image.repository is required",
		"master.replicas=2":           "replicas",
		"worker.disks=1":              "disks",
		"worker.kind=StatefulSet":     "worker.tiers[0]",
		"underStores.x.uri=file:///x": "needs a volume",
		"underStores.x.uri=native:":   "needs options.copies",
		"worker.storage.hostPath=mnt": "hostPath",

		"certs=null,csi.inline.paths={/}":                           "--reset-then-reuse-values",
		"csi.grants[1].namespace=a,csi.grants[1].level=read":        "path",
		"underStores.x.uri=s3://b,underStores.x.options.write=back": "needs options.copies",
		`config.worker\.durable_dir=/tmp/segments`:                  "set worker.storage",
		"security.secret=s,security.certManager.enabled=true":       "not both",
	} {
		if _, err := helm(t, dir, "template", "--set "+values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want a refusal with %q", values, err, want)
		}
	}
}
