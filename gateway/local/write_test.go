package local

import (
	"context"
	"crypto/rand"
	"net"
	"os"
	"strconv"
	"strings"
	"testing"

	"millrace/client"
	"millrace/gateway/judge"
	"millrace/gateway/judge/judgetest"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
	"millrace/internal/testenv"
)

// Writing on a real cluster is tested in sdk/python/tests/test_writing.py.

// writeOps has the fields of requests for each op that writes; @ is a directory. Those without
// any work on a file that create has allowed.
var writeOps = map[string][]string{
	"create": {`"path":"@/f"`, `"path":"/a/..@/f"`}, "remove": {`"path":"@/f"`}, "mkdir": {`"path":"@/d"`},
	"discard_pending": {`"path":"@","all":true`, `"path":"/a/..@"`},
	"rename":          {`"path":"@/f","to":"/a/g"`, `"path":"/a/f","to":"@/g"`},
	"move":            {`"path":"@/f","to":"/a/g"`, `"path":"/a/f","to":"@/g"`, `"path":"/a/f","to":"@","into":true`},
	"remove_files": {
		`"entries":[{"path":"@/f","version":"1"},{"path":"/a/g","version":"1"}]`,
		`"path":"/a","entries":[{"path":"/a/g","version":"1"},{"path":"/a/..@/f","version":"1"}]`,
	},
	"write": nil, "truncate": nil, "sync": nil, "commit": nil, "discard": nil,
}

// fullClient has no space for any change, which shows that one was attempted.
type fullClient struct{ *fakeClient }

func (*fakeClient) Flush(context.Context, string, client.FlushOptions) error { return nil }

func (*fakeClient) PendingPage(context.Context, string, []byte) ([]client.PendingChange, []byte, error) {
	return nil, nil, nil
}

func (*fakeClient) DiscardPending(context.Context, string, client.DiscardOptions) (int64, error) {
	return 0, errs.NoSpace
}

func (fullClient) OpenWriter(context.Context, string, client.WriteOptions) (*client.Writer, error) {
	return nil, errs.NoSpace
}

func (fullClient) Remove(context.Context, string, client.RemoveOptions) error { return errs.NoSpace }

func (fullClient) RemoveFiles(context.Context, []*client.Entry) ([]bool, error) {
	return nil, errs.NoSpace
}

func (fullClient) Rename(context.Context, string, string, client.RenameOptions) (*client.Entry, error) {
	return nil, errs.NoSpace
}

func (fullClient) Mkdir(context.Context, string, client.MkdirOptions) (*client.Entry, error) {
	return nil, errs.NoSpace
}

func TestWhoMayWrite(t *testing.T) {
	testenv.Require(t, testenv.Root)
	me := os.Geteuid()
	other, configured, ann := me+1234, me+1235, me+1236
	masters := &judgetest.Masters{Grants: map[string][]access.Grant{
		judgetest.Gateway: append(judgetest.At(access.Write, "/a", "/b"), judgetest.At(access.Load, "/x")...),
		"ann":             append(judgetest.At(access.Write, "/a", "/x"), judgetest.At(access.Load, "/b")...),
		access.Everyone:   judgetest.At(access.Load, "/"),
	}}
	for mode, users := range map[string]map[int]string{
		security.Off:        {me: "abx", other: "", configured: "abx", ann: ""},
		security.Permissive: {me: "ab", other: "", configured: "ab", ann: "a"},
		security.Required:   {me: "ab", other: "", configured: "", ann: "a"},
	} {
		l, err := new(net.ListenConfig).Listen(t.Context(), "unix", "@millrace-test-"+rand.Text())
		if err != nil {
			t.Fatal(err)
		}
		serve(t, fullClient{newFakeClient()}, func(_ *Config, d *Deps) {
			d.Listener.Close()
			cfg := securitytest.New(t).Config(security.Gateway, judgetest.Gateway)
			cfg.Mode, cfg.LocalUsers, cfg.WriteUIDs = mode, []string{strconv.Itoa(ann) + "=ann"}, []int{configured}
			d.Listener, d.Judge = l, judge.New(securitytest.Open(t, cfg, security.Gateway), masters)
		})
		for uid, writes := range users {
			c := dialAs(t, uid, l.Addr().String())
			for op, uses := range writeOps {
				for _, fields := range uses {
					for _, d := range []string{"a", "b", "x"} {
						q, want := `{"op":"`+op+`",`+strings.ReplaceAll(fields, "@", "/"+d)+"}", `"permission"`
						if strings.Contains(writes, d) {
							want = `"no_space"`
						}
						if text, _ := say(t, c, q); !strings.Contains(text, want) {
							t.Errorf("%s, uid %d, %s: %s, want %s", mode, uid, q, text, want)
						}
					}
				}
			}
		}
	}
}

// batchClient confirms the removal of the files that it has in that version.
type batchClient struct{ fullClient }

func (c batchClient) RemoveFiles(ctx context.Context, files []*client.Entry) (removed []bool, _ error) {
	for _, f := range files {
		e, err := c.Stat(ctx, f.Path, client.StatOptions{})
		removed = append(removed, err == nil && e.Tag == f.Tag)
	}
	return removed, nil
}

func TestRemoveFiles(t *testing.T) {
	const one = `{"path":"/d//a","version":"1"}`
	f := fullClient{newFakeClient()}
	f.add(t, "/d/a", "1", nil, "")
	type singleClient struct {
		Client
		Changer
	}
	for name, tc := range map[string]struct {
		client        Client
		entries, want string
	}{
		"some are confirmed": {batchClient{f}, one + `,{"path":"/d/a","version":"2"}`, `{"removed":[true,false]}`},
		"the most":           {batchClient{f}, strings.Repeat(one+",", maxRemovals-1) + one, `true]}`},
		"too many":           {batchClient{f}, strings.Repeat(one+",", maxRemovals) + one, `"invalid"`},
		"none":               {batchClient{f}, "", `"invalid"`},
		"no version":         {batchClient{f}, one + `,{"path":"/d/b"}`, `"invalid"`},
		"without batches":    {singleClient{f, f}, one, `"unsupported"`},
		"without writing":    {f.fakeClient, one, `"read_only"`},
	} {
		if text, _ := say(t, serve(t, tc.client).dial(t), `{"op":"remove_files","entries":[`+tc.entries+`]}`); !strings.Contains(text, tc.want) {
			t.Errorf("%s: %s, want %s", name, text, tc.want)
		}
	}
}

func TestARefusedBatchIsAuditedByItsFile(t *testing.T) {
	g, auditLog := serveSecured(t, fullClient{newFakeClient()}, security.Required, meAs("ann"))
	say(t, g.dial(t), `{"op":"remove_files","path":"/other","entries":[{"path":"/a/f","version":"1"}]}`)
	if lines := judgetest.Drain(t, auditLog); len(lines) != 1 || !lines[0].Refused || lines[0].Target != "/a/f" {
		t.Errorf("audited %v", lines)
	}
}
