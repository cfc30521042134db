package csi_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"

	"millrace/csi/registration"
	"millrace/internal/testenv"
)

func TestSanity(t *testing.T) {
	sanity := testenv.Tool(t, "csi-sanity")
	n := startNode(t)
	n.put("class.yaml", "path: /volumes")
	out, err := exec.CommandContext(t.Context(), sanity, "-ginkgo.no-color", "-csi.endpoint", "unix://"+n.path("csi.sock"),
		"-csi.testvolumeparameters", n.path("class.yaml"), "-csi.mountdir", n.path("pods/m"), "-csi.stagingdir", n.path("pods/s")).CombinedOutput()
	summary := regexp.MustCompile(`\d\d+ Passed.*`).Find(out)
	if err != nil || summary == nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Logf("%s", summary)
	n.wantNothingLeft()
	n.wantEmpty("store/volumes/.csi-volumes")
}

func TestReadOnly(t *testing.T) {
	n := startNode(t)
	for name, c := range map[string]change{
		"request": readOnly,
		"inline":  attribute("csi.storage.k8s.io/ephemeral", "true"),
		"option":  func(r *spec.NodePublishVolumeRequest) { r.VolumeCapability.GetMount().MountFlags = []string{"ro"} },
		"mode": func(r *spec.NodePublishVolumeRequest) {
			r.VolumeCapability.AccessMode.Mode = spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
		},
	} {
		n.must(n.publish(c, attribute("mountOptions", "rw")))
		n.must(n.has("pods/v/a", "a"))
		if err := os.WriteFile(n.path("pods/v/new"), nil, 0o644); !errors.Is(err, unix.EROFS) {
			t.Errorf("read-only by %s: a write got %v", name, err)
		}
		n.wantCode("the same target for writing", n.publish(), codes.AlreadyExists)
		n.unpublish()
	}

	// The kubelet passes on the first of a volume's access modes alone. Here that one only reads,
	// also where the volume was made for writing, and an administrator has changed its modes since.
	reading := forWriting()
	reading.AccessMode.Mode = spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	for _, c := range []struct {
		claim    []*spec.VolumeCapability
		shared   string
		readOnly bool
		want     error
	}{
		{[]*spec.VolumeCapability{reading, forWriting()}, "true", false, nil},
		{[]*spec.VolumeCapability{reading, forWriting()}, "false", false, nil},
		{[]*spec.VolumeCapability{reading, forWriting()}, "false", true, unix.EROFS},
		{[]*spec.VolumeCapability{reading}, "false", false, unix.EROFS},
		{[]*spec.VolumeCapability{forWriting()}, "false", false, unix.EROFS},
	} {
		made, err := n.CreateVolume(t.Context(), &spec.CreateVolumeRequest{
			Name: "pvc", Parameters: map[string]string{"path": "/data", "shared": c.shared}, VolumeCapabilities: c.claim,
		})
		n.must(err)
		n.must(n.publish(func(r *spec.NodePublishVolumeRequest) {
			r.VolumeId, r.VolumeCapability, r.VolumeContext, r.Readonly = made.GetVolume().GetVolumeId(), reading, made.GetVolume().GetVolumeContext(), c.readOnly
		}, inNamespace("team")))
		if err := os.WriteFile(n.path("pods/v/new"), nil, 0o644); !errors.Is(err, c.want) {
			t.Errorf("%+v: a write got %v", c, err)
		}
		n.unpublish()
	}
}

func TestOddPath(t *testing.T) {
	n := startNode(t)
	const dir = "/a b,100%\n"
	n.put("store"+dir+"/f", "odd")
	n.must(n.publish(attribute("path", dir)))
	n.must(n.has("pods/v/f", "odd"))
	n.unpublish()
}

func TestRefusals(t *testing.T) {
	n := startNode(t)
	for _, p := range []string{"/", "/database", "/data/../other"} {
		n.wantCode("inline "+p, n.publish(attribute("csi.storage.k8s.io/ephemeral", "true"), attribute("path", p)), codes.PermissionDenied)
	}
	n.put("store/team:s/sub/f", "theirs")
	n.must(os.Symlink("../team:s", n.path("store/data/out")))
	for _, way := range []change{attribute("csi.storage.k8s.io/ephemeral", "true"), func(r *spec.NodePublishVolumeRequest) { r.VolumeId = "shared:pvc" }} {
		for _, namespace := range []string{"", "other", "tea"} {
			n.wantCode("the namespace "+namespace, n.publish(way, inNamespace(namespace), attribute("path", "/team:s")), codes.PermissionDenied)
		}
		n.wantCode("through a link", n.publish(way, attribute("path", "/data/out/sub")), codes.PermissionDenied)
		n.must(n.publish(way, inNamespace("team"), attribute("path", "/team:s/sub")))
		n.must(n.has("pods/v/f", "theirs"))
		if err := os.Remove(n.path("pods/v/f")); !errors.Is(err, unix.EROFS) {
			t.Errorf("a removal with a grant for reading got %v", err)
		}
		n.unpublish()
	}
	for key, value := range map[string]string{"path": "data", "bucket": "b", "mountOptions": "suid"} {
		n.wantCode(key, n.publish(attribute(key, value)), codes.InvalidArgument)
	}
	if err := n.publish(attribute("path", "/missing")); err == nil || !strings.Contains(err.Error(), "/missing") {
		t.Errorf("a path that does not exist: %v", err)
	}
	n.wantNothingLeft()
	_, err := n.CreateSnapshot(t.Context(), &spec.CreateSnapshotRequest{Name: "s", SourceVolumeId: "v"})
	n.wantCode("snapshot", err, codes.Unimplemented)
	_, err = n.ControllerExpandVolume(t.Context(), &spec.ControllerExpandVolumeRequest{VolumeId: "v"})
	n.wantCode("expansion", err, codes.Unimplemented)
}

func TestDeleteTakesOnlyItsOwn(t *testing.T) {
	n := startNode(t)
	create := func(name, parent, shared string) (*spec.Volume, error) {
		r, err := n.CreateVolume(t.Context(), &spec.CreateVolumeRequest{
			Name: name, Parameters: map[string]string{"path": parent, "shared": shared}, VolumeCapabilities: []*spec.VolumeCapability{forWriting()},
		})
		return r.GetVolume(), err
	}
	_, err := create("data", "/", "false")
	n.wantCode("a directory that was there before", err, codes.AlreadyExists)
	shared, err := create("pvc-1", "/data", "true")
	if err != nil || shared.GetVolumeContext()["path"] != "/data" {
		t.Fatalf("a shared volume: %v, %v", shared, err)
	}
	own, err := create("pvc-2", "/volumes", "false")
	n.must(err)
	for i := range 1001 { // more than one listing
		n.put(fmt.Sprint("store/volumes/pvc-2/d/e/", i), "x")
	}
	n.must(os.Symlink("../../data", n.path("store/volumes/pvc-2/link")))
	for _, id := range []string{own.GetVolumeId(), shared.GetVolumeId(), "/data", "own:/data", "own:/", "own:/volumes/."} {
		_, err := n.DeleteVolume(t.Context(), &spec.DeleteVolumeRequest{VolumeId: id})
		n.must(err)
		n.must(n.has("store/data/a", "a"))
	}
	n.must(os.Remove(n.path("store/volumes/.csi-volumes")))
	n.wantEmpty("store/volumes")

	long := strings.Repeat("/a-long-name", 12)
	for _, isShared := range []string{"false", "true"} {
		v, err := create("pvc-"+isShared, long, isShared)
		n.must(err)
		if len(v.GetVolumeId()) > 128 {
			t.Errorf("the ID %q has more than 128 bytes", v.GetVolumeId())
		}
		valid, err := n.ValidateVolumeCapabilities(t.Context(), &spec.ValidateVolumeCapabilitiesRequest{
			VolumeId: v.GetVolumeId(), VolumeContext: v.GetVolumeContext(), VolumeCapabilities: []*spec.VolumeCapability{forWriting()},
		})
		if valid.GetConfirmed() == nil {
			t.Errorf("%q is not confirmed: %v, %v", v.GetVolumeId(), valid, err)
		}
		for range 2 {
			_, err = n.DeleteVolume(t.Context(), &spec.DeleteVolumeRequest{VolumeId: v.GetVolumeId()})
			n.must(err)
		}
	}
	_, err = create("pvc-3", long, "false")
	n.must(err)
	_, err = n.DeleteVolume(t.Context(), &spec.DeleteVolumeRequest{VolumeId: "own:" + long + "/pvc-3"}) // an ID of any length works
	n.must(err)
	n.must(os.Remove(n.path("store" + long + "/.csi-volumes")))
	n.wantEmpty("store" + long)
	_, err = create("pvc-4", strings.Repeat("/deep", 30), "false")
	n.wantCode("a path for which no ID is short enough", err, codes.InvalidArgument)
}

func TestRegistration(t *testing.T) {
	n := startNode(t)
	kubelet := registration.NewRegistrationClient(n.dial("r.sock"))
	info, err := kubelet.GetInfo(t.Context(), &registration.InfoRequest{})
	if err != nil || info.GetName() != "millrace.csi" || info.GetEndpoint() != n.path("csi.sock") {
		t.Fatal(info, err)
	}
	_, err = kubelet.NotifyRegistrationStatus(t.Context(), &registration.Status{Error: "the name is taken"})
	n.must(err)
	if n.plugin.Wait() == nil || !strings.Contains(n.plugin.Log(), "the name is taken") {
		t.Error("a plugin that is refused must fail with the reason")
	}
}
