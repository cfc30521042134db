package localgw

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
)

// changes is what ann tries by each way in, in a directory of that way. She may write own and
// spare, which does not exist, and read the rest.
var changes = []struct {
	op, path, to string
	allowed      bool
}{
	{"put", "own/new", "", true},
	{"put", "other/new", "", false},
	{"put", "other/f", "", false},
	{"mkdir", "own/dir", "", true},
	{"mkdir", "other/dir", "", false},
	{"remove", "own/1", "", true},
	{"remove", "other/f", "", false},
	{"remove in a batch", "own/2", "", true},
	{"remove in a batch", "other/f", "", false},
	{"rename", "own/3", "own/moved", true},
	{"rename", "own/f", "other/moved", false},
	{"rename", "other/f", "own/taken", false},
	{"rename", "own/link", "spare", false}, // where the link would lead to other
	{"move", "own/5", "own/gone", true},
	{"move", "own/f", "other/moved", false},
	{"move", "other/f", "own/taken", false},
	{"move", "own/link", "spare", false},
	{"copy", "other/f", "own/copy", true},
	{"copy", "own/f", "other/copy", false},
	{"symlink", "own/down", "f", true},
	{"symlink", "own/up", "../other", false},
	{"symlink", "own/absolute", "/etc", false},
	{"symlink", "spare", "other", false},
	{"chmod", "own/4", "", true},
	{"chmod", "other/f", "", false},
}

// wayIn has the operations that one way offers. Paths are those of the namespace.
type wayIn map[string]func(p, to string) error

func TestEveryChangeByEveryWayIn(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Fuse)
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitTimeout)
	defer cancel()
	s := newSecuredSite(ctx, t, "--ufs-opt", "write=through")
	names := []string{"sdk", "command", "mount", "socket", "s3"}
	must.OK(t, s.sdk.Grant(ctx, client.Grant{Name: "gateway-0", Level: "write", Path: "/"}))
	for _, name := range names {
		for _, f := range []string{"own/f", "own/1", "own/2", "own/3", "own/4", "own/5", "other/f", "own/other/f"} {
			s.write(t, name+"/"+f, f, 10)
		}
		must.OK(t, os.Symlink("other", filepath.Join(s.source, name, "own/link")))
		for dir, level := range map[string]string{"": "read", "own": "write", "spare": "write"} {
			must.OK(t, s.sdk.Grant(ctx, client.Grant{Name: "ann", Level: level, Path: path.Join("/", name, dir)}))
		}
	}
	ann, err := s.User(ctx, "ann")
	must.OK(t, err)
	ways := map[string]wayIn{"sdk": s.bySDK(t, ann), "command": s.byCommand(t, ann), "mount": s.byMount(t, ann), "socket": s.bySocket(t), "s3": s.byS3(t)}
	for _, name := range names {
		t.Run(name, func(t *testing.T) { s.tryChanges(t, name, ways[name]) })
	}

	audit, err := os.ReadFile(filepath.Join(s.Masters()[0].DataDir(), "audit.log"))
	must.OK(t, err)
	for removed, who := range map[string]string{
		"/sdk/own/1": `"client/ann","from"`, "/socket/own/1": `"gateway/gateway-0","for":"ann"`,
		"/s3/own/1": `"gateway/gateway-0","for":"ann"`, "/s3/own/2": `"gateway/gateway-0","for":"ann"`,
	} {
		before, _, _ := strings.Cut(string(audit), `"target":"remove `+removed+`"`)
		says(t, before[strings.LastIndex(before, "\n")+1:], `"who":`+who)
	}
}

// The gateway may make any link. It must not lend that right to a user who moves one.
func TestMovedLinkStaysWithinTheGrants(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s := newSecuredSite(ctx, t, "--ufs-opt", "write=through")
	s.write(t, "own/f", "f", 10)
	must.OK(t, s.sdk.Grant(ctx, client.Grant{Name: "gateway-0", Level: "write", Path: "/"}))
	must.OK(t, s.sdk.Grant(ctx, client.Grant{Name: "ann", Level: "write", Path: "/own"}))
	for _, volume := range []string{"/own/a", "/own/b"} {
		must.OK(t, failure(s.sdk.AddUFS(ctx, volume, "native:", nil)))
	}
	move := s.bySocket(t)["move"]
	for name, target := range map[string]string{"inside": "f", "up": "../other", "absolute": "/etc"} {
		must.OK(t, failure(s.sdk.Symlink(ctx, "/own/a/"+name, target, client.AttrChange{})))
		must.OK(t, move("/own/a/"+name, "/own/b/"+name)) // two volumes have one URI, and do not overlap
		err := move("/own/b/"+name, "/own/"+name)
		made, _ := os.Readlink(filepath.Join(s.source, "own", name))
		if allowed := name == "inside"; allowed != (made == target) || allowed == strings.Contains(fmt.Sprint(err), "may not write") {
			t.Errorf("%s: the under-store has a link to %q; error: %v", name, made, err)
		}
	}
}

func (s *securedSite) tryChanges(t *testing.T, name string, way wayIn) {
	t.Helper()
	for _, c := range changes {
		do, offered := way[c.op]
		if !offered {
			continue
		}
		before, to := s.tree(t, name), c.to
		if c.op != "symlink" {
			to = path.Join("/", name, to)
		}
		err := do(path.Join("/", name, c.path), to)
		refused := errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) || strings.Contains(fmt.Sprint(err), "may not write")
		if changed := !maps.Equal(before, s.tree(t, name)); changed != c.allowed || c.allowed && err != nil || !c.allowed && !refused {
			t.Errorf("%+v: the under-store has changed: %v; error: %v", c, changed, err)
		}
	}
}

// tree returns the modes and contents of all that is below a directory of the source.
func (s *securedSite) tree(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	must.OK(t, filepath.Walk(filepath.Join(s.source, dir), func(p string, info fs.FileInfo, err error) error {
		var content []byte
		if err == nil && info.Mode().IsRegular() {
			content, err = os.ReadFile(p)
		}
		if err == nil {
			all[p] = fmt.Sprint(info.Mode(), string(content))
		}
		return err
	}))
	return all
}

// finishBatch stands in for the under-store, a directory, which declines the batches that reach it.
func (s *securedSite) finishBatch(p string, err error) error {
	if strings.Contains(fmt.Sprint(err), "this under-store removes files one by one") {
		return os.Remove(filepath.Join(s.source, p))
	}
	return err
}

func failure[T any](_ T, err error) error { return err }

func (s *securedSite) bySDK(t *testing.T, securityDir string) wayIn {
	t.Helper()
	ctx := t.Context()
	c, err := s.Client(ctx, func(cfg *client.Config) { must.OK(t, cfg.Secure(securityDir, slog.New(slog.DiscardHandler))) })
	must.OK(t, err)
	t.Cleanup(func() { c.Close() })
	return wayIn{
		"put": func(p, _ string) error {
			w, err := c.Create(ctx, p)
			if err != nil {
				return err
			}
			return errors.Join(failure(w.Write([]byte("new"))), w.Close())
		},
		"mkdir":  func(p, _ string) error { return failure(c.Mkdir(ctx, p, client.MkdirOptions{})) },
		"remove": func(p, _ string) error { return c.Remove(ctx, p, client.RemoveOptions{}) },
		"remove in a batch": func(p, _ string) error {
			e, err := c.Stat(ctx, p, client.StatOptions{})
			must.OK(t, err)
			return s.finishBatch(p, failure(c.RemoveFiles(ctx, []*client.Entry{e})))
		},
		"rename":  func(p, to string) error { return failure(c.Rename(ctx, p, to, client.RenameOptions{})) },
		"symlink": func(p, to string) error { return failure(c.Symlink(ctx, p, to, client.AttrChange{})) },
		"chmod": func(p, _ string) error {
			return failure(c.SetAttr(ctx, p, "", client.AttrChange{Mode: new(uint32(0o640))}))
		},
	}
}

func (s *securedSite) byCommand(t *testing.T, securityDir string) wayIn {
	t.Helper()
	run := func(args ...string) error { return failure(s.RunAs(t.Context(), securityDir, args...)) }
	return wayIn{
		"put":    func(p, _ string) error { return run("put", filepath.Join(s.source, "a/f"), p) },
		"mkdir":  func(p, _ string) error { return run("mkdir", p) },
		"remove": func(p, _ string) error { return run("rm", p) },
		"rename": func(p, to string) error { return run("mv", p, to) },
	}
}

func (s *securedSite) byMount(t *testing.T, securityDir string) wayIn {
	t.Helper()
	m, err := s.AddMount()
	must.OK(t, err)
	m.Setenv("MILLRACE_SECURITY_DIR=" + securityDir)
	must.OK(t, m.Start())
	must.OK(t, m.Ready(t.Context()))
	at := m.MountPoint
	return wayIn{
		"put":     func(p, _ string) error { return os.WriteFile(at+p, []byte("new"), 0o600) },
		"mkdir":   func(p, _ string) error { return os.Mkdir(at+p, 0o700) },
		"remove":  func(p, _ string) error { return os.Remove(at + p) },
		"rename":  func(p, to string) error { return os.Rename(at+p, at+to) },
		"symlink": func(p, to string) error { return os.Symlink(to, at+p) },
		"chmod":   func(p, _ string) error { return os.Chmod(at+p, 0o640) },
	}
}

func (s *securedSite) bySocket(t *testing.T) wayIn {
	t.Helper()
	c := s.dial(t)
	call := func(q object) error { return failure(c.Call(q, nil)) }
	return wayIn{
		"put": func(p, _ string) error {
			if err := call(object{"op": "create", "path": p}); err != nil {
				return err
			}
			return call(object{"op": "commit"})
		},
		"mkdir":  func(p, _ string) error { return call(object{"op": "mkdir", "path": p}) },
		"remove": func(p, _ string) error { return call(object{"op": "remove", "path": p}) },
		"remove in a batch": func(p, _ string) error {
			return s.finishBatch(p, call(object{"op": "remove_files", "entries": []object{{"path": p, "version": "any"}}}))
		},
		"rename": func(p, to string) error { return call(object{"op": "rename", "path": p, "to": to}) },
		"move":   func(p, to string) error { return call(object{"op": "move", "path": p, "to": to}) },
	}
}

func (s *securedSite) byS3(t *testing.T) wayIn {
	t.Helper()
	ctx, c, bucket := t.Context(), s.s3As("ann", "https"), aws.String("all")
	put := func(key, body string) error {
		return failure(c.PutObject(ctx, &s3.PutObjectInput{Bucket: bucket, Key: &key, Body: strings.NewReader(body)}))
	}
	return wayIn{
		"put":   func(p, _ string) error { return put(p[1:], "new") },
		"mkdir": func(p, _ string) error { return put(p[1:]+"/", "") },
		"remove": func(p, _ string) error {
			return failure(c.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: bucket, Key: new(p[1:])}))
		},
		"remove in a batch": func(p, _ string) error {
			out, err := c.DeleteObjects(ctx, &s3.DeleteObjectsInput{Bucket: bucket, Delete: &types.Delete{Objects: []types.ObjectIdentifier{{Key: new(p[1:])}}}})
			if err == nil && len(out.Errors) > 0 {
				err = errors.New(*out.Errors[0].Message)
			}
			return err
		},
		"copy": func(p, to string) error {
			return failure(c.CopyObject(ctx, &s3.CopyObjectInput{Bucket: bucket, Key: new(to[1:]), CopySource: new("all" + p)}))
		},
	}
}
