package csi

import (
	"path"
	"slices"
	"strings"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"millrace/fuse"
	"millrace/internal/errs"
)

// The attributes of volumes, and the parameters of storage classes.
const (
	keyPath    = "path"
	keyOptions = "mountOptions"
	keyShared  = "shared"

	// The kubelet sets these, whatever the pod says.
	keyInline    = "csi.storage.k8s.io/ephemeral"
	keyNamespace = "csi.storage.k8s.io/pod.namespace"

	// The kubelet passes on only the first access mode of a volume. This attribute says that
	// another one writes. Plugins that do not know it ignore it, because of its slash.
	keyWritable = "millrace.csi/writable"
)

// pathOf returns the path that attributes or parameters name. It refuses all other keys
// but the given ones and those that Kubernetes adds, which have a slash.
func pathOf(attributes map[string]string, others ...string) (string, error) {
	for key := range attributes {
		if key != keyPath && !slices.Contains(others, key) && !strings.Contains(key, "/") {
			return "", failf(errs.Invalid, "%q is unknown; known are %s and %s", key, keyPath, strings.Join(others, ", "))
		}
	}
	p := attributes[keyPath]
	if !path.IsAbs(p) || strings.ContainsRune(p, 0) {
		return "", failf(errs.Invalid, "path is %q: want a directory of the namespace, which begins with a slash", p)
	}
	return path.Clean(p), nil
}

// checkCapabilities refuses what no volume offers.
func checkCapabilities(all ...*spec.VolumeCapability) error {
	for _, c := range all {
		if c.GetMount() == nil || c.GetAccessMode().GetMode() == spec.VolumeCapability_AccessMode_UNKNOWN {
			return failf(errs.Invalid, "a volume needs an access mode, and volumeMode Filesystem")
		}
		if _, _, err := mountOptions(c.GetMount().GetMountFlags()); err != nil {
			return err
		}
	}
	return nil
}

func writes(c *spec.VolumeCapability) bool {
	mode := c.GetAccessMode().GetMode()
	return mode != spec.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY && mode != spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
}

// volumeAttributes returns the attributes of a dynamic volume that shows dir. They cannot be
// changed later, as access modes can, so keyWritable is set only where the first mode misleads.
func volumeAttributes(dir string, claimed []*spec.VolumeCapability) map[string]string {
	attributes := map[string]string{keyPath: dir}
	if slices.IndexFunc(claimed, writes) > 0 {
		attributes[keyWritable] = "true"
	}
	return attributes
}

// mountOptions checks lists of mount options and joins them. It leaves out ro and rw, so
// that no option can make a read-only volume writable.
func mountOptions(lists []string) (options string, readOnly bool, err error) {
	var kept []string
	for option := range strings.SplitSeq(strings.Join(lists, ","), ",") {
		switch option = strings.TrimSpace(option); option {
		case "ro":
			readOnly = true
		case "", "rw", "nosuid", "nodev", "noatime":
		default:
			kept = append(kept, option)
		}
	}
	options = strings.Join(kept, ",")
	if _, err := fuse.ParseOptions(fuse.Config{}, options); err != nil {
		return "", false, errs.E(errs.Invalid, "", "", err)
	}
	return options, readOnly, nil
}
