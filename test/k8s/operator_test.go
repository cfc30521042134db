//go:build k8s

package k8s_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"millrace/internal/child"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/harness"
)

const (
	waitTimeout = 6 * time.Minute
	buckets     = "/var/lib/buckets" // /var/lib is the cluster's own
)

// operator runs commands beside the cluster, and prints the transcript.
type operator struct {
	t      *testing.T
	dir    string
	blocks map[string]string
	began  time.Time
	sums   []string // of the data set, as sha256sum prints them
}

func newOperator(t *testing.T) *operator {
	t.Helper()
	node := os.Getenv("MILLRACE_K8S_NODE")
	if node == "" {
		t.Fatal("this test runs only in the cluster of cluster.sh: make test-k8s")
	}
	o := &operator{t: t, began: time.Now()}
	o.dir, o.blocks = unpackPage(t)
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := o.try(`set +e; kubectl get pods -A; kubectl get events -A --field-selector type=Warning; tail -n 12 /var/log/pods/*/*/*.log`)
			fmt.Println(out)
		}
	})
	// The node shares this machine's disk, of which less than the default share may be free.
	values := strings.Replace(o.blocks["values.yaml"], "millrace-cache}", "millrace-cache, options: {free_share: 0.01}}", 1)
	write(t, o.dir+"/values.yaml", []byte(values+
		"    - {namespace: default, level: read, path: /uncached}\n    - {namespace: other, level: write, path: /teams/other}\n"+
		"master: {antiAffinity: preferred}\ncontroller: {provisionerImage: 'registry.example.com/pause:1'}\n"))
	o.startBuckets(node + ":9000")
	o.apply(`{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
		metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}`)
	for i := range 7 {
		o.apply(fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk-%d}, spec: {storageClassName: local,
			accessModes: [ReadWriteOnce], capacity: {storage: 1Ti}, hostPath: {path: /var/lib/disks/%[1]d, type: DirectoryOrCreate}}}`, i))
	}
	return o
}

func (o *operator) startBuckets(address string) {
	t := o.t
	s3 := &testenv.S3{Endpoint: "http://" + address, AccessKey: rand.Text(), SecretKey: rand.Text(), Region: "us-east-1"}
	write(t, o.dir+"/keys.env", fmt.Appendf(nil, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", s3.AccessKey, s3.SecretKey))
	must.OK(t, os.Mkdir(buckets, 0o700))
	cmd := exec.Command(testenv.Tool(t, "versitygw"), "--port", address, "--keep-alive", "--quiet", "posix", buckets)
	cmd.Env = []string{"ROOT_ACCESS_KEY=" + s3.AccessKey, "ROOT_SECRET_KEY=" + s3.SecretKey}
	server, err := child.Start(cmd)
	must.OK(t, err)
	t.Cleanup(server.Kill)
	o.until("busybox nc " + strings.Replace(address, ":", " ", 1))
	must.OK(t, s3.CreateBucket(t.Context(), "datasets"))
	must.OK(t, s3.CreateBucket(t.Context(), "results"))
	for i := range 24 {
		name, data := fmt.Sprintf("class %d/%d.jpg", i%3, i), make([]byte, 1<<i+i)
		_, _ = rand.Read(data)
		_, err := s3.PutObject(t.Context(), "datasets", "images/"+name, bytes.NewReader(data))
		must.OK(t, err)
		write(t, "/var/lib/originals/"+name, data)
		o.sums = append(o.sums, fmt.Sprintf("%x  ./%s", sha256.Sum256(data), name))
	}
	slices.Sort(o.sums)
}

func (o *operator) step(title string) {
	fmt.Printf("\n=== [%3.0f s] %s\n", time.Since(o.began).Seconds(), title)
}

func (o *operator) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Dir, cmd.WaitDelay = o.dir, time.Second
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// ask returns what a script prints, which must succeed.
func (o *operator) ask(script string) string {
	o.t.Helper()
	out, err := o.try(script)
	if err != nil {
		o.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// run is ask for the transcript.
func (o *operator) run(commands ...string) {
	o.t.Helper()
	for _, command := range commands {
		fmt.Println("$", command)
		if out := o.ask(command); out != "" {
			fmt.Println(out)
		}
	}
}

// follow runs the commands of a block of the page.
func (o *operator) follow(name string) {
	o.t.Helper()
	o.step(name)
	o.run(strings.Split(strings.TrimSpace(string(read(o.t, o.dir+"/"+name))), "\n")...)
}

func (o *operator) until(script string) {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.t.Context(), waitTimeout)
	defer cancel()
	must.OK(o.t, harness.Until(ctx, func() error {
		if out, err := o.try(script); err != nil {
			return fmt.Errorf("waited in vain for %s: %w: %s", script, err, out)
		}
		return nil
	}))
}

func (o *operator) apply(manifest string) {
	o.t.Helper()
	write(o.t, o.dir+"/applied.yaml", []byte("---\n"+manifest))
	o.ask("kubectl apply -f applied.yaml")
}

// provision does for a claim what the sidecar csi-provisioner would, whose image this
// cluster cannot pull. It returns the function that deletes the volume.
func (o *operator) provision(claim, class string) (remove func()) {
	t := o.t
	// The socket's own path is too long to connect to.
	o.ask("ln -sf /var/lib/kubelet/pods/*/volumes/*empty-dir/socket/csi.sock /run/controller.sock")
	conn, err := grpc.NewClient("unix:///run/controller.sock", grpc.WithTransportCredentials(insecure.NewCredentials()))
	must.OK(t, err)
	t.Cleanup(func() { conn.Close() })
	controller := spec.NewControllerClient(conn)
	r := &spec.CreateVolumeRequest{Name: "pvc-" + claim}
	// The mode that only reads is the first, which alone the kubelet passes on.
	for _, mode := range []spec.VolumeCapability_AccessMode_Mode{
		spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY, spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER,
	} {
		r.VolumeCapabilities = append(r.VolumeCapabilities, &spec.VolumeCapability{
			AccessType: &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{}},
			AccessMode: &spec.VolumeCapability_AccessMode{Mode: mode},
		})
	}
	must.OK(t, json.Unmarshal([]byte(o.ask("kubectl get storageclass -o jsonpath={.parameters} "+class)), &r.Parameters))
	made, err := controller.CreateVolume(t.Context(), r)
	must.OK(t, err)
	id := made.GetVolume().GetVolumeId()
	fmt.Println("in place of csi-provisioner: CreateVolume made", id)
	attributes, err := json.Marshal(made.GetVolume().GetVolumeContext())
	must.OK(t, err)
	o.apply(fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s}, spec: {storageClassName: %s,
		accessModes: [ReadOnlyMany, ReadWriteMany], capacity: {storage: 1Ti}, csi: {driver: millrace.csi, volumeHandle: %q, volumeAttributes: %s}}}`,
		r.GetName(), class, id, attributes))
	return func() {
		o.ask("kubectl delete pv " + r.GetName())
		_, err := controller.DeleteVolume(t.Context(), &spec.DeleteVolumeRequest{VolumeId: id})
		must.OK(t, err)
		fmt.Println("in place of csi-provisioner: DeleteVolume deleted", id)
	}
}
