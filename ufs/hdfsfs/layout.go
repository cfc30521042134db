package hdfsfs

import (
	"cmp"
	"context"
	"errors"
	"io/fs"

	"github.com/colinmarc/hdfs/v2"
)

// createFile makes a file with the replication and the block size of like. For nil, and for
// an erasure-coded file, whose figures mean something else, it takes the cluster's defaults.
func createFile(c *hdfs.Client, name string, mode fs.FileMode, like *hdfs.FileStatus) (*hdfs.FileWriter, error) {
	defaults, err := c.ServerDefaults()
	if err != nil {
		return nil, err
	}
	if like.GetEcPolicy() != nil {
		like = nil
	}
	return c.CreateFile(name, cmp.Or(int(like.GetBlockReplication()), defaults.Replication), cmp.Or(clamp(like.GetBlocksize()), defaults.BlockSize), mode)
}

// replicated has a new file made of whole replicas, also in a directory with erasure
// coding, which the library cannot write.
func replicated() extras {
	const fieldFlags, create, shouldReplicate = 4, 0x01, 0x80
	return extras{method: "create", fields: varintField(fieldFlags, create|shouldReplicate)}
}

// policyName returns the name of a storage policy that a new version keeps, or "". Left out
// are LAZY_PERSIST, which is not synced to disk, and PROVIDED, which cannot be written.
func policyName(id uint32) string {
	return map[uint32]string{2: "COLD", 5: "WARM", 7: "HOT", 10: "ONE_SSD", 12: "ALL_SSD", 14: "ALL_NVDIMM"}[id]
}

// keepPolicy gives a file without blocks, which st describes, the storage policy of like,
// unless the NameNode refuses: policies may be disabled, or be for the superuser only.
func keepPolicy(ctx context.Context, c *client, name string, st, like *hdfs.FileStatus) error {
	const fieldPolicy = 2
	policy := policyName(like.GetStoragePolicy())
	if policy == "" || like.GetStoragePolicy() == st.GetStoragePolicy() { // it has that of its directory
		return nil
	}
	more := extras{method: methodCarrier, as: "setStoragePolicy", fields: bytesField(fieldPolicy, []byte(policy))}
	if err := c.use(ctx, more, func() error { return carry(c.hdfs, name) }); err != nil && (isTransient(err) || errors.Is(err, fs.ErrNotExist)) {
		return err
	}
	return nil
}
