package webhdfs

import (
	"context"
	"errors"
	"math"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

const (
	// blockSize is what Hadoop is told of all files: HDFS's default, so that jobs make the splits that
	// they are tuned for, and checksums can be compared with those of HDFS.
	blockSize = 128 << 20

	fileMode = 0o644
	dirMode  = 0o755

	// countBudget bounds the names that one request lists for childrenNum. Each directory counts as dirCost more.
	countBudget, dirCost = 4096, 32
	// uncounted is the childrenNum that Hadoop's client has for an unknown one.
	uncounted = -1
)

// describer answers the operations that change nothing and move no bytes.
type describer struct {
	client   *client.Client
	accounts accounts
}

type fileStatus struct {
	PathSuffix       string `json:"pathSuffix"`
	Type             string `json:"type"`
	Length           int64  `json:"length"`
	Owner            string `json:"owner"`
	Group            string `json:"group"`
	Permission       string `json:"permission"`
	AccessTime       int64  `json:"accessTime"`
	ModificationTime int64  `json:"modificationTime"`
	BlockSize        int64  `json:"blockSize"`
	Replication      int    `json:"replication"`
	FileID           uint64 `json:"fileId"`
	ChildrenNum      int    `json:"childrenNum"`
}

// statusOf describes the request's path or one of its children. A symbolic link is what it leads to.
// What has no owner is the caller's, as in S3A.
func (d describer) statusOf(ctx context.Context, c *call, e *client.Entry) fileStatus {
	s, mode := fileStatus{Type: "DIRECTORY", Group: anonymous, ModificationTime: millis(e.MTime)}, uint32(dirMode)
	if !e.Dir {
		s.Type, s.Length, s.BlockSize, s.Replication, mode = "FILE", e.Size, blockSize, 1, fileMode
	}
	if e.Path != c.path {
		s.PathSuffix = path.Base(e.Path)
	}
	if has(e, attr.UnsetUID) {
		s.Owner = d.accounts.user(ctx, e.Attr.UID)
	} else {
		s.Owner = d.accounts.nameOf(ctx, &c.who)
	}
	if has(e, attr.UnsetGID) {
		s.Group = d.accounts.group(ctx, e.Attr.GID)
	}
	if has(e, attr.UnsetMode) {
		mode = e.Attr.Mode & 0o1777
	}
	if e.Attr != nil {
		s.AccessTime = millis(e.Attr.ATime)
	}
	s.Permission = strconv.FormatUint(uint64(mode), 8)
	s.FileID, s.ChildrenNum = fileID(e), d.countChildren(ctx, c, e)
	return s
}

// fileID returns the inode number, or else a hash of the path that JavaScript's numbers can hold.
func fileID(e *client.Entry) uint64 {
	if inode := e.Inode(); inode != nil {
		return inode.Number
	}
	return xxhash.Sum64String(e.Path)>>12 | 1<<52
}

// countChildren takes a listing, so it counts only where that is cheap: in native directories, and under
// write-back in the one that was asked for. Hadoop's FileStatus has no use for the number.
func (d describer) countChildren(ctx context.Context, c *call, e *client.Entry) (n int) {
	if !e.Dir {
		return 0
	}
	if cheap := isNative(e) || e.WriteBack && e.Path == c.path; !cheap || c.fromJava() || c.counted >= countBudget {
		return uncounted
	}
	defer func() { c.counted += dirCost }()
	for _, err := range c.who.List(ctx, d.client, e.Path, client.ListOptions{Ordered: true}) {
		if n, c.counted = n+1, c.counted+1; err != nil || c.counted > countBudget {
			return uncounted
		}
	}
	return n
}

// has reports whether an attribute of an entry is kept, and has been set.
func has(e *client.Entry, which attr.Unset) bool {
	return e.Attr.Has(which)
}

func millis(t time.Time) int64 { return max(t.UnixMilli(), 0) }

func (d describer) stat(ctx context.Context, c *call) (*client.Entry, error) {
	e, err := c.who.Stat(ctx, d.client, c.path)
	return e, asLookup(err)
}

func (d describer) fileStatus(ctx context.Context, c *call) error {
	e, err := d.stat(ctx, c)
	if err != nil {
		return err
	}
	return c.reply("FileStatus", d.statusOf(ctx, c, e))
}

// checkAccess goes by what the gateway would allow.
func (d describer) checkAccess(ctx context.Context, c *call) error {
	action := c.query.Get("fsaction")
	if len(action) != len("rwx") || strings.Trim(action, "rwx-") != "" {
		return invalid("fsaction", action)
	}
	e, err := d.stat(ctx, c)
	if err == nil && strings.Contains(action, "w") {
		if err = c.who.check(access.Write, c.path); err == nil && !e.Writable {
			err = errs.E(errs.ReadOnly, "write", c.path, nil)
		}
	}
	for i, letter := range "xwr" {
		if err == nil && strings.ContainsRune(action, letter) && !c.who.account.Permits(e.Attr, 1<<i) {
			err = errs.Errorf(errs.Permission, "the mode of %s does not give %s the permission %c", c.path, c.who.account.Name(), letter)
		}
	}
	return c.done(err)
}

// space answers GETSTATUS. Only a native under-store has a known capacity.
func (d describer) space(ctx context.Context, c *call) error {
	e, err := d.stat(ctx, c)
	space := client.Space{FreeBytes: math.MaxInt64}
	if err == nil && isNative(e) {
		space, err = d.client.Trees().Space(ctx, e.MountID)
	}
	if err != nil {
		return err
	}
	return c.reply("FsStatus", object{"capacity": space.UsedBytes + space.FreeBytes, "used": space.UsedBytes, "remaining": space.FreeBytes})
}

func isNative(e *client.Entry) bool { return e.Inode() != nil && !e.WriteBack }

// hasTree reports whether an entry is native or under write-back.
func hasTree(e *client.Entry) bool { return e.Inode() != nil || e.WriteBack }

func serverDefaults(_ context.Context, c *call) error {
	const crc32C = 2
	return c.reply("FsServerDefaults", object{
		"blockSize": blockSize, "replication": 1, "bytesPerChecksum": bytesPerCRC, "checksumType": crc32C,
		"writePacketSize": 64 << 10, "fileBufferSize": 4 << 10, "encryptDataTransfer": false, "trashInterval": 0, "keyProviderUri": "",
	})
}

func (d describer) home(ctx context.Context, c *call) error {
	return c.reply("Path", path.Join("/user", d.accounts.nameOf(ctx, &c.who)))
}

// trashIn returns the caller's trash in an under-store. Each has its own, so that a rename gets there.
func (d describer) trashIn(ctx context.Context, c *call, mount string) string {
	return path.Join(mount, ".Trash", d.accounts.nameOf(ctx, &c.who))
}

func (d describer) trashRoot(ctx context.Context, c *call) error {
	mounts, err := d.client.ListUFS(ctx)
	if err != nil {
		return err
	}
	nearest := "/"
	for _, m := range mounts {
		if nspath.Within(c.path, m.Path) && len(m.Path) > len(nearest) {
			nearest = m.Path
		}
	}
	return c.reply("Path", d.trashIn(ctx, c, nearest))
}

// trashRoots names those of the caller that exist.
func (d describer) trashRoots(ctx context.Context, c *call) error {
	mounts, err := d.client.ListUFS(ctx)
	if err != nil {
		return err
	}
	roots := []object{}
	for _, m := range mounts {
		switch e, err := c.who.Stat(ctx, d.client, d.trashIn(ctx, c, m.Path)); {
		case isMissing(err), errors.Is(err, errs.Permission):
		case err != nil:
			return err
		case e.Dir && e.Writable:
			roots = append(roots, object{"path": e.Path, "isdir": true, "modification_time": millis(e.MTime)})
		}
	}
	return c.reply("Paths", roots)
}
