package localgw

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/blockio"
	"millrace/client"
	"millrace/gateway/local/localtest"
	"millrace/internal/access"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/harness"
)

// Ann and Bob are in the team, and Eve is not. No other test may use their uids: a server gives a TCP
// socket of the test the groups that all processes of its user share.
const ann, bob, eve, team = 61001, 61002, 61003, 61100

// /proc shows a process as its main thread's user, so no test may become another user on that thread.
func init() { runtime.LockOSThread() } //nolint:gochecknoinits // only init is sure to run on it

const fileSecret = "0123456789012345678901234567890123456789"

func groupsOf(uid int) []uint32 {
	if uid == eve {
		return []uint32{eve}
	}
	return []uint32{uint32(uid), team}
}

func credentialOf(uid int) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(uid), Groups: groupsOf(uid)}}
}

// modeSite has /native, /dir and /back, which keep modes. All users may write.
type modeSite struct {
	site

	gateway *harness.Process
	bucket  *testenv.Bucket
	options map[string]string // of the bucket
}

func newModeSite(t *testing.T, secure bool, env ...string) *modeSite {
	t.Helper()
	testenv.Require(t, testenv.Root)
	dir, ctx, server := t.TempDir(), t.Context(), testenv.StartS3(t)
	s := &modeSite{source: dir + "/source", bucket: server.Bucket(t, "modes"), options: server.Options(t)}
	must.OK(t, errors.Join(os.Mkdir(s.source, 0o755),
		os.WriteFile(dir+"/keys", []byte("[all]\naws_access_key_id = all\naws_secret_access_key = "+fileSecret+"\n"), 0o600)))
	var err error
	s.Cluster, err = harness.New(harness.Config{
		Binary: binary, Dir: dir, Masters: 1, Workers: 1, Cache: "256MiB", Secure: secure, LocalRoots: []string{filepath.Dir(dir)},
		Env: append(env, "MILLRACE_GATEWAY_WRITE_UIDS=-1", "MILLRACE_GATEWAY_S3_BUCKETS=all=/", "MILLRACE_GATEWAY_S3_CREDENTIALS_FILE="+dir+"/keys"),
	})
	must.OK(t, err)
	s.EndWith(t)
	must.OK(t, s.Start(ctx))
	s.run(t, "status", "--wait", waitTimeout.String())
	s.run(t, "ufs", "add", "/native", "native:", "--ufs-opt", "copies=1")
	s.run(t, "ufs", "add", "/dir", "file://"+s.source, "--ufs-opt", "write=through")
	s.bind(t, "/back", "", "--ufs-opt", "write=back", "--ufs-opt", "copies=1")
	if secure {
		s.run(t, "access", "grant", "everyone", "write", "/")
	}
	s.sdk, err = s.Client(ctx, nil)
	must.OK(t, err)
	t.Cleanup(func() { s.sdk.Close() })
	s.gateway, err = s.AddGateway(s.Workers()[0], "")
	must.OK(t, err)
	must.OK(t, s.gateway.Launch(ctx))
	for _, p := range []string{filepath.Dir(dir), dir, s.gateway.Dir} {
		must.OK(t, os.Chmod(p, 0o755))
	}
	for _, uid := range []int{ann, bob, eve} { // a session, by which servers learn the groups of the test's TCP sockets
		session := exec.CommandContext(ctx, "sleep", "1000")
		session.SysProcAttr = credentialOf(uid)
		must.OK(t, session.Start())
		t.Cleanup(func() { _ = session.Wait() }) // it is killed
	}
	return s
}

func (s *modeSite) bind(t *testing.T, p, prefix string, flags ...string) {
	t.Helper()
	for name, value := range s.options {
		flags = append(flags, "--ufs-opt", name+"="+value)
	}
	s.run(t, append([]string{"ufs", "add", p, s.bucket.URI(prefix)}, flags...)...)
}

// mount returns the point of a new one.
func (s *modeSite) mount(t *testing.T, options string) string {
	t.Helper()
	m, err := s.AddMount("-o", options)
	must.OK(t, err)
	must.OK(t, errors.Join(os.Chmod(m.Dir, 0o755), m.Launch(t.Context())))
	return m.MountPoint
}

func put(ctx context.Context, c *client.Client, p string, a client.AttrChange) error {
	w, err := c.OpenWriter(ctx, p, client.WriteOptions{Attr: a})
	if err != nil {
		return err
	}
	return errors.Join(failure(w.Write([]byte("data"))), w.Close())
}

// plant makes the tree of modeRows, which is Ann's.
func (s *modeSite) plant(t *testing.T, top string) {
	t.Helper()
	const tree = "/ 1777 /own 600 /team 640 /open 644 /all 666 /but-team 604 /home/ 700 /home/f 644 /home/d/ 777 /home/d/f 666 " +
		"/drop/ 711 /drop/f 644 /pub/ 755 /pub/f 644 /work/ 2770 /work/f 660 /work/g 600 /eves 600 /but-eve 600 /shared/ 700"
	acls := map[string]string{"/eves": forEve, "/but-eve": "user::rw-,user:61003:---,group::r--,mask::r--,other::r--", "/shared/": withEve}
	for r := strings.NewReader(tree); r.Len() > 0; {
		name, a := "", client.AttrChange{Mode: new(uint32), UID: new(uint32(ann)), GID: new(uint32(team))}
		must.OK(t, failure(fmt.Fscanf(r, "%s %o", &name, a.Mode)))
		if text := acls[name]; text != "" {
			a.ACL = new(aclOf(t, text))
		}
		if strings.HasSuffix(name, "/") {
			must.OK(t, failure(s.sdk.Mkdir(t.Context(), top+name, client.MkdirOptions{Attr: a})))
		} else {
			must.OK(t, put(t.Context(), s.sdk, top+name, a))
		}
	}
	for name, target := range map[string]string{"to-own": "../own", "to-open": "../open", "to-d": "../home/d"} {
		must.OK(t, failure(s.sdk.Symlink(t.Context(), top+"/pub/"+name, target, client.AttrChange{})))
	}
}

// as returns a context whose calls are made as a gateway makes them for a user.
func as(ctx context.Context, uid int) context.Context {
	return access.WithAccount(ctx, access.NewAccount(uint32(uid), func() []uint32 { return groupsOf(uid) }))
}

// byKernel is the yardstick for the other ways.
func byKernel(ctx context.Context, mountPoint string, uid int) wayIn {
	way := wayIn{}
	for op, script := range map[string]string{
		"read": `cat "$0"`, "list": `ls "$0"/`, "put": `echo data | dd status=none of="$0" $(test -e "$0" && echo conv=nocreat)`,
		"mkdir": `mkdir -p "$0"`, "remove": `unlink "$0"`, "rename": `mv -f "$0" "$1"`, "chmod": `chmod 640 "$0"`,
	} {
		way[op] = func(p, to string) error {
			cmd := exec.CommandContext(ctx, "sh", "-c", script, mountPoint+p, mountPoint+to)
			cmd.SysProcAttr = credentialOf(uid)
			if out, err := cmd.CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		}
	}
	return way
}

func (s *modeSite) byCommand(t *testing.T, uid int) wayIn {
	t.Helper()
	way := wayIn{}
	for op, command := range map[string]string{"read": "cat", "list": "ls", "put": "put -", "mkdir": "mkdir -p", "remove": "rm", "rename": "mv"} {
		way[op] = func(p, to string) error { return s.user(uid).command(t.Context(), command+" "+p+" "+to) }
	}
	return way
}

func (s *modeSite) bySocket(t *testing.T, uid int) wayIn {
	t.Helper()
	c := s.dialAs(t, uid)
	call := func(q object) error { return failure(c.Call(q, nil)) }
	return wayIn{
		"read": func(p, _ string) error { return readItem(c, object{"path": p}) },
		"list": func(p, _ string) error { return call(object{"op": "list", "path": p}) },
		"put": func(p, _ string) error {
			return errors.Join(call(object{"op": "create", "path": p}), call(object{"op": "commit"}))
		},
		"mkdir":  func(p, _ string) error { return call(object{"op": "mkdir", "path": p, "parents": true}) },
		"remove": func(p, _ string) error { return call(object{"op": "remove", "path": p}) },
		"rename": func(p, to string) error { return call(object{"op": "move", "path": p, "to": to}) },
	}
}

func (s *modeSite) dialAs(t *testing.T, uid int) *localtest.Conn {
	t.Helper()
	runtime.LockOSThread() // package unix sets the groups of this thread alone
	defer runtime.UnlockOSThread()
	own, err := unix.Getgroups()
	must.OK(t, errors.Join(err, unix.Setgroups([]int{int(slices.Max(groupsOf(uid)))})))
	c, err := testenv.AsUser(uid, func() (*localtest.Conn, error) { return localtest.Dial(t.Context(), s.gateway.Dir+"/sock") })
	must.OK(t, errors.Join(err, unix.Setgroups(own)))
	t.Cleanup(func() { c.Close() })
	return c
}

func readItem(c *localtest.Conn, item object) error {
	var got struct {
		Items []struct{ Error *localtest.Error }
	}
	if _, err := c.Call(object{"op": "read", "items": []object{item}, "descriptors": false}, &got); err != nil || got.Items[0].Error == nil {
		return err
	}
	return got.Items[0].Error
}

func webAs(uid int) *http.Client {
	return &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		return testenv.DialAs(ctx, uid, network, address)
	}}}
}

func (s *modeSite) byS3(t *testing.T, uid int) wayIn {
	t.Helper()
	ctx, all := t.Context(), new("all")
	c := s3.New(s3.Options{
		BaseEndpoint: new("http://" + s.gateway.Address("s3")), UsePathStyle: true, Region: "eu-west-1", HTTPClient: webAs(uid),
		Credentials: credentials.NewStaticCredentialsProvider("all", fileSecret, ""),
	})
	put := func(key, body string) error {
		return failure(c.PutObject(ctx, &s3.PutObjectInput{Bucket: all, Key: &key, Body: strings.NewReader(body)}))
	}
	return wayIn{
		"read": func(p, _ string) error {
			o, err := c.GetObject(ctx, objectAt(p[1:]))
			if err != nil {
				return err
			}
			return o.Body.Close()
		},
		"list": func(p, _ string) error {
			return failure(c.ListObjectsV2(ctx, &s3.ListObjectsV2Input{Bucket: all, Prefix: new(p[1:] + "/"), Delimiter: new("/")}))
		},
		"put":   func(p, _ string) error { return put(p[1:], "data") },
		"mkdir": func(p, _ string) error { return put(p[1:]+"/", "") },
		"remove": func(p, _ string) error {
			return failure(c.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: all, Key: new(p[1:])}))
		},
	}
}

func (s *modeSite) byWebHDFS(t *testing.T, uid int) wayIn {
	t.Helper()
	way := wayIn{}
	for op, request := range map[string]string{
		"read": "GET OPEN", "list": "GET LISTSTATUS", "put": "PUT CREATE&overwrite=true", "mkdir": "PUT MKDIRS", "remove": "DELETE DELETE",
		"rename": "PUT RENAME&renameoptions=OVERWRITE&destination=", "chmod": "PUT SETPERMISSION&permission=640",
	} {
		method, query, _ := strings.Cut(request, " ")
		way[op] = func(p, to string) error {
			r, err := http.NewRequestWithContext(t.Context(), method, "http://"+s.gateway.Address("webhdfs")+"/webhdfs/v1"+p+"?op="+query+to, nil)
			must.OK(t, err)
			resp, err := webAs(uid).Do(r)
			must.OK(t, err)
			defer resp.Body.Close()
			body, err := io.ReadAll(resp.Body)
			if resp.StatusCode/100 != 2 {
				return errors.New(string(body))
			}
			return err
		}
	}
	return way
}

func (s *modeSite) byConsole(t *testing.T, uid int) wayIn {
	t.Helper()
	return wayIn{"list": func(p, _ string) error {
		return s.user(uid).request(t.Context(), s.Masters()[0].Address("http"), "GET", "/api/v1/ls?path="+p)
	}}
}

// byDataPort goes past the leader. It reads cached files by tickets that lack only the signature.
func (s *modeSite) byDataPort(t *testing.T, uid int) wayIn {
	t.Helper()
	ctx := t.Context()
	c := s.dialWorker(t, uid)
	return wayIn{
		"read": func(p, _ string) error {
			e, err := s.sdk.Stat(ctx, p, client.StatOptions{WithTicket: true})
			must.OK(t, err)
			f, err := s.sdk.OpenEntry(ctx, e)
			must.OK(t, err)
			must.OK(t, errors.Join(failure(f.ReadAt(make([]byte, 1), 0)), f.Close()))
			guessed := *e.Ticket
			guessed.Signature = nil
			return failure(c.Open(ctx, &guessed))
		},
		"put": func(p, _ string) error {
			return s.draft(t, c, p, &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_COMMIT, Commit: &api.DraftCommit{UntilMs: time.Now().Add(waitTimeout).UnixMilli()}})
		},
	}
}

// draft sends one request about a draft, until it is done.
func (s *modeSite) draft(t *testing.T, c *blockio.Conn, p string, r *api.DraftRequest) error {
	t.Helper()
	root, err := s.sdk.Stat(t.Context(), "/"+strings.Split(p, "/")[1], client.StatOptions{})
	must.OK(t, err)
	r.Id, r.Path, r.MountId = cmp.Or(r.GetId(), rand.Text()), []byte(p), root.MountID
	head, err := proto.Marshal(r)
	must.OK(t, err)
	for reply := (&api.DraftReply{Pending: true}); reply.GetPending(); {
		answer, err := c.Write(t.Context(), head, []byte("data"), make([]byte, 8192))
		if err != nil {
			return err
		}
		if must.OK(t, proto.Unmarshal(answer, reply)); len(reply.GetFailure()) > 0 {
			return errors.New(string(reply.GetFailure()))
		}
	}
	return nil
}

func (s *modeSite) dialWorker(t *testing.T, uid int) *blockio.Conn {
	t.Helper()
	c, err := s.user(uid).dialWorker(t.Context(), "tcp", s.Workers()[0].Address("data"))
	must.OK(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}
