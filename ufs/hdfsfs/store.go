package hdfsfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/colinmarc/hdfs/v2"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
	"millrace/ufs/ufslimit"
)

// settleTime is how old a modification time must be before the tag stands for
// the bytes.
const settleTime = 2 * time.Second

// Store is a directory of HDFS. It is safe for concurrent use.
type Store struct {
	prefix    string // of URIs in messages: scheme and authority
	dir       string // "" for the root
	nameNode  *nameNode
	replicas  *replicas
	locations *locations
	limiter   *ufslimit.Limiter
	observer  ufs.Observer
	dial      dialer    // to DataNodes
	windows   sync.Pool // of *[maxWindow]byte
	chunk     int       // entries of a directory in memory
	now       func() time.Time

	writable      bool
	users, groups *owners
	dead          deadNodes
	lockLife      time.Duration
}

var _ ufs.Opener = Open

// Open makes the store of cfg.URI, hdfs://NAMENODE[:PORT]/DIR, where NAMENODE
// may be a nameservice of Hadoop's configuration. It asks nothing of the
// network. Options that are wrong are errs.Invalid and named.
func Open(_ context.Context, cfg ufs.Config) (ufs.Store, error) {
	return open(cfg) //nolint:contextcheck // lookups of names outlive this call
}

func open(cfg ufs.Config) (*Store, error) {
	set, err := parse(cfg)
	if err != nil {
		return nil, err
	}
	limits, err := ufs.ParseLimits(cfg.Options)
	if err != nil {
		return nil, errs.Wrap(err, "open under-store", cfg.URI)
	}
	s := &Store{
		prefix: scheme + set.authority, dir: strings.TrimSuffix(set.dir, "/"),
		replicas: newReplicas(), locations: newLocations(),
		limiter: ufslimit.New(limits), observer: backend.Observer(cfg),
		dial:  (&net.Dialer{Timeout: set.dataNodeTimeout}).DialContext,
		chunk: 1 << 16, now: time.Now,
		writable: ufs.Writable(cfg.Options), users: newUsers(set.user), groups: newGroups(), lockLife: lockLife,
	}
	s.windows.New = func() any { return new([maxWindow]byte) }
	s.nameNode = newNameNode(set, s.limiter, s.observer)
	return s, nil
}

// Close closes the connections to NameNodes.
func (s *Store) Close() error {
	s.nameNode.close()
	return nil
}

// Stat describes path.
func (s *Store) Stat(ctx context.Context, path string) (ufs.Info, error) {
	const op = "stat"
	if err := s.check(ctx, op, path); err != nil {
		return ufs.Info{}, err
	}
	st, err := s.status(ctx, path, extras{located: true})
	if err != nil && unplaced(err) {
		// A Router knows the directories above its mount points, but fails if asked for their
		// locations.
		if st, err = s.status(ctx, path, extras{}); err == nil && st.GetFileType() == isFile {
			st, err = s.status(ctx, path, extras{located: true}) // made meanwhile
		}
	}
	if err != nil {
		return ufs.Info{}, s.fail(op, path, err)
	}
	info, err := s.describe(ctx, path, st)
	if err != nil {
		return ufs.Info{}, s.fail(op, path, err)
	}
	return info, nil
}

// status asks the NameNode for what is at path.
func (s *Store) status(ctx context.Context, path string, more extras) (*hdfs.FileStatus, error) {
	var st *hdfs.FileStatus
	err := s.nameNode.call(ctx, ufs.OpHead, more, func(c *hdfs.Client) (err error) {
		st, err = statusOf(c, s.path(path))
		return err
	})
	return st, err
}

// describe describes a file or directory. A symbolic link is errs.NotFound.
func (s *Store) describe(ctx context.Context, path string, st *hdfs.FileStatus) (ufs.Info, error) {
	info, err := s.info(path, st)
	if err == nil {
		err = s.addACL(ctx, path, st, modeOf(st), info.Attr)
	}
	return info, err
}

// info is describe without the request for an ACL. What has one shows as its owner's alone.
func (s *Store) info(path string, st *hdfs.FileStatus) (ufs.Info, error) {
	v := versionOf(st)
	switch st.GetFileType() {
	case isDir:
		info := ufs.Info{Path: path, Type: ufs.Dir, Attr: s.attrOf(st)}
		if v.mtime != 0 { // else nothing was ever made in it
			info.MTime = v.modified()
		}
		return info, nil
	case isFile:
		if st.GetLocations() == nil {
			return ufs.Info{}, errNoLocations()
		}
		open := st.GetLocations().GetUnderConstruction()
		return ufs.Info{
			Path: path, Type: ufs.File, Size: v.length, MTime: v.modified(), Tag: v.tag(), Attr: s.attrOf(st),
			Unsettled: open || s.now().Sub(v.modified()).Abs() <= settleTime, Open: open,
		}, nil
	default:
		return ufs.Info{}, errs.E(errs.NotFound, "", "", errors.New("neither a file nor a directory"))
	}
}

// The types of HdfsFileStatusProto.
const (
	isDir  = 1
	isFile = 2
)

// path returns the absolute path in HDFS.
func (s *Store) path(path string) string {
	if path == "" {
		return cmp.Or(s.dir, "/")
	}
	return s.dir + "/" + path
}

// uri returns the URI of path, for messages.
func (s *Store) uri(path string) string { return s.prefix + s.path(path) }

// check validates the context and the path of a call.
func (s *Store) check(ctx context.Context, op, path string) error {
	if err := ctx.Err(); err != nil {
		return errs.Wrap(err, op, s.uri(path))
	}
	if !ufs.ValidPath(path) {
		return errs.E(errs.Invalid, op, s.uri(path), backend.ErrPath)
	}
	if !utf8.ValidString(path) {
		return errs.E(errs.NotFound, op, s.uri(path), errors.New("names in HDFS are UTF-8"))
	}
	return nil
}

// validPath reports whether path may name something in HDFS.
func validPath(path string) bool { return ufs.ValidPath(path) && utf8.ValidString(path) }

// fail gives an error of HDFS its kind.
func (s *Store) fail(op, path string, err error) error {
	var remote hdfs.Error
	if pe, ok := errors.AsType[*fs.PathError](err); ok { // the URI says the path already
		err = pe.Err
	}
	if errors.As(err, &remote) {
		first, _, _ := strings.Cut(remote.Message(), "\n")
		return errs.E(kindOf(remote.Exception()), op, s.uri(path), fmt.Errorf("%s: %s", remote.Exception(), first))
	}
	if errors.Is(err, syscall.ENOTDIR) { // a parent is a file
		return errs.E(errs.NotFound, op, s.uri(path), err)
	}
	return errs.E(cmp.Or(errs.KindOf(err), errs.Unavailable), op, s.uri(path), err)
}

// What a Router throws for a path that its mount table does not lead anywhere.
// The second one may also mean that the administrator took a cluster out of use.
const (
	unresolved = "org.apache.hadoop.hdfs.server.federation.resolver.RouterResolveException"
	noLocation = "org.apache.hadoop.hdfs.server.federation.router.NoLocationException"
)

// unplaced reports whether an error says that a path has no place in a cluster.
func unplaced(err error) bool {
	var remote hdfs.Error
	if errors.As(err, &remote) {
		return remote.Exception() == unresolved || remote.Exception() == noLocation
	}
	return errors.Is(err, fs.ErrNotExist)
}

// kindOf classifies what a NameNode throws, besides what the library does.
func kindOf(exception string) errs.Kind {
	switch exception {
	case "org.apache.hadoop.fs.ParentNotDirectoryException",
		"org.apache.hadoop.fs.InvalidPathException",
		"org.apache.hadoop.hdfs.protocol.UnresolvedPathException",
		unresolved:
		return errs.NotFound
	case "org.apache.hadoop.ipc.RpcNoSuchMethodException": // before HDFS 3.1
		return errs.Unsupported
	default:
		return errs.Unavailable
	}
}
