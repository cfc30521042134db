package cachemaster

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"millrace/api"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/memufs"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

// secured is a master with security, and an administrator's connection to it.
type secured struct {
	*cluster

	t         *testing.T
	auditLog  string
	authority *securitytest.Authority
	access    api.AccessServiceClient
}

func startSecured(t *testing.T, mode string) *secured {
	t.Helper()
	g := &secured{t: t, authority: securitytest.New(t)}
	cfg := g.authority.Config(security.Master, "m")
	cfg.Mode, g.auditLog = mode, cfg.AuditLog
	stores := map[string]*memufs.Store{"s": memufs.New(map[string]string{"0hidden": "1", "a/f": "2", "ahidden/f": "3"})}
	g.cluster = startWith(t, Deps{
		UFS: memufs.Registry(stores), GRPC: listen(t), Raft: listen(t), DataDir: t.TempDir(), Security: securitytest.Open(t, cfg, security.Master),
	}, testConfig())
	must.Eventually(t, "the master leads", func() bool { return g.master.Ready() == nil })
	g.cluster = g.as(g.authority.Transport(security.Admin, "root"))
	g.access = api.NewAccessServiceClient(g.conn)
	g.mount(t, "/", "mem://s", nil)
	return g
}

// as returns the master as somebody else is connected to it.
func (g *secured) as(through security.Transport) *cluster {
	conn, err := rpcconn.Dial(g.m.raft.GRPC, through)
	g.ok(conn, err)
	g.t.Cleanup(func() { conn.Close() })
	return &cluster{
		m: g.m, clock: g.clock, conn: conn, ns: api.NewNamespaceServiceClient(conn), ufs: api.NewUFSServiceClient(conn),
		jobs: api.NewJobServiceClient(conn), status: api.NewClusterServiceClient(conn),
	}
}

// ok returns an answer that must have come, as text.
func (g *secured) ok(reply any, err error) string {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
	if s, ok := reply.(fmt.Stringer); ok {
		return s.String()
	}
	return ""
}

func (g *secured) grant(name string, l access.Level, p string) {
	g.ok(g.access.SetGrant(g.t.Context(), &api.SetGrantRequest{Name: name, Grant: &api.Grant{Level: uint32(l), Path: []byte(p)}}))
}

// user connects by a token that holds for an hour, with one grant.
func (g *secured) user(name string, l access.Level, p string) *cluster {
	g.grant(name, l, p)
	token, cfg := security.NewToken(), g.authority.Config("", "")
	g.ok(g.access.CreateToken(g.t.Context(), &api.CreateTokenRequest{Name: name, Hash: security.HashToken(token), LifeMs: time.Hour.Milliseconds()}))
	g.ok(nil, os.WriteFile(filepath.Join(cfg.Dir, "token"), []byte(token+"\r\n"), 0o600))
	return g.as(securitytest.Open(g.t, cfg, security.Client))
}

// masterMethods returns all methods of the API that are not the workers', by their full names. CallService only
// carries others.
func masterMethods() map[string]protoreflect.MethodDescriptor {
	all := map[string]protoreflect.MethodDescriptor{}
	ofWorkers := []protoreflect.Name{"WorkerService", "DraftService", "ReplicaService", "UploadService", "CopyService", "CallService"}
	protoregistry.GlobalFiles.RangeFilesByPackage("millrace.v2", func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			s := f.Services().Get(i)
			for j := 0; j < s.Methods().Len() && !slices.Contains(ofWorkers, s.Name()); j++ {
				all[fmt.Sprintf("/%s/%s", s.FullName(), s.Methods().Get(j).Name())] = s.Methods().Get(j)
			}
		}
		return true
	})
	return all
}

// callAbout calls a method about the path /a and a job, and waits for its first answer.
func callAbout(ctx context.Context, c *cluster, name string, m protoreflect.MethodDescriptor, job string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, fields := dynamicpb.NewMessage(m.Input()), m.Input().Fields()
	for _, name := range []protoreflect.Name{"path", "source"} {
		if f := fields.ByName(name); f != nil && f.Kind() == protoreflect.BytesKind {
			r.Set(f, protoreflect.ValueOfBytes([]byte("/a")))
		}
	}
	if f := fields.ByName("paths"); f != nil {
		r.Mutable(f).List().Append(protoreflect.ValueOfBytes([]byte("/a")))
	}
	if f := fields.ByName("copy"); f != nil {
		r.Set(f, protoreflect.ValueOfMessage((&api.CopySpec{Source: []byte("/a/from"), Target: []byte("/a/to")}).ProtoReflect()))
	}
	if f := fields.ByName("id"); f != nil && m.Parent().Name() == "JobService" {
		r.Set(f, protoreflect.ValueOfString(job))
	}
	s, err := c.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, name)
	if err != nil {
		return err
	}
	_ = s.SendMsg(r) // the answer says what went wrong
	return s.RecvMsg(dynamicpb.NewMessage(m.Output()))
}

// TestEveryMethodAndRole fails for a new method until it is in the guard's table, and here.
func TestEveryMethodAndRole(t *testing.T) {
	t.Parallel()
	const (
		admins  = "master admin admin:/"
		loaders = admins + " admin:/a write:/a load:/a"
		readers = loaders + " read:/a gateway"
	)
	allowed := map[string][]string{}
	for who, names := range map[string]string{
		"master":                      "Found Announce CheckState RejectState WriteJobFile ReadJobFile AwaitFollowers PostEvents",
		"worker":                      "Register Heartbeat ReportBlocks FindBlocks Committed KeepAttributes AwaitHolders ChangeSegments Commit StepDraft Extents StatFile AuthorizeTicket AuthorizeDraft",
		"gateway":                     "SigningKey VerifySignature VerifyToken",
		admins + " worker gateway":    "RightsOf",
		admins + " admin:/a":          "ChangeRule",
		admins + " admin:/a write:/a": "OpenWrite Unreserve Edit RemoveFiles DiscardPending CreateSnapshot RemoveSnapshot StartCopy",
		admins: "ImportAttributes AddUFS SetUFS RemoveUFS CheckUFS DrainWorker ForgetWorker AddMaster RemoveMaster TransferLeadership Backup Fsck Encode " +
			"SetGrant ListGrants CreateToken RevokeToken ListTokens RemoveHost PutSecret",
		"":                           "SyncHost", // only the key of a joined host
		loaders:                      "Free Sync PutList StartLoad RetryJob SetJob CancelJob RemoveSchedule",
		readers:                      "Stat List Locate Usage Expire CachedAt Xattrs Forward RulesAt GetJob WatchJob JobFailures Copies ListLocks Flush ListPending ListSnapshots",
		readers + " worker admin:/b": "Acquire Renew RenewLeases Release SetLock TestLock WaitSnapshot",

		readers + " worker admin:/b client": "Status Watch ReportClient Leader ListMasters ListUFS ListJobs ListSchedules ListRules Follow GetPass Activity ListReaders GetProgress ListHosts " +
			"Lookup ReadDir InodeXattrs Change FindNext Space ListKept DiscardKept", // which are authorized by their inodes
	} {
		for name := range strings.FieldsSeq(names) {
			allowed[name] = strings.Fields(who)
		}
	}
	allowed["Enroll"] = append([]string{"nameless"}, allowed["Status"]...) // which asks for a join token
	methods := masterMethods()
	if d := cmp.Diff(slices.Sorted(maps.Keys(methods)), authz.Methods()); d != "" {
		t.Fatalf("the guard's table (-API +table):\n%s", d)
	}

	g := startSecured(t, security.Required)
	callers := map[string]*cluster{
		"plain": g.as(security.Transport{}), "nameless": g.as(g.authority.Transport(security.Client, "")),
		"admin:/": g.user("all", access.Admin, "/"), "admin:/b": g.user("other", access.Admin, "/b"),
	}
	for l := access.Read; l <= access.Admin; l++ {
		callers[l.String()+":/a"] = g.user("may-"+l.String(), l, "/a")
	}
	for _, role := range security.Roles() {
		callers[string(role)] = g.as(g.authority.Transport(role, string(role)))
	}
	g.grant("gateway", access.Read, "/a")
	job := g.submit(t, "/a")
	for name, m := range methods {
		for who, c := range callers {
			err := callAbout(t.Context(), c, name, m, job)
			if want := slices.Contains(allowed[string(m.Name())], who); (errs.KindOf(err) != errs.Permission) != want {
				t.Errorf("%s by %s: %v; want it allowed: %v", name, who, err, want)
			}
		}
	}
}

func TestForwardNeedsTheRightsOfItsOperation(t *testing.T) {
	t.Parallel()
	g := startSecured(t, security.Required)
	g.grant("ann", access.Read, "/r")
	ann := api.NewWriteServiceClient(g.user("ann", access.Write, "/a").conn)
	for request, allowed := range map[string]bool{
		"GetObjectTagging /r/f": true, "GetObjectTagging /x/f": false, "HeadObject /a/../x/f": false,
		"ListObjectVersions /r": true, "ListObjectVersions /": false, "GetBucketVersioning /": true, "GetBucketVersioning /x": false,
		"PutObjectTagging /a/f": true, "PutObjectTagging /r/f": false, "DeleteMarker /r": false,
		"ListMultipartUploads /a": true, "ListMultipartUploads /r": false, "CompleteMultipartUpload /r/f": false,
		"CopyObject /a/f /r/f": true, "CopyObject /a/f /x/f": false, "CopyObject /r/f /a/f": false, "UploadPartCopy /a/f /a/../x/f": false,
	} {
		words := append(strings.Fields(request), "")
		_, err := ann.Forward(t.Context(), &api.S3Request{Op: words[0], Path: []byte(words[1]), Source: []byte(words[2])})
		if (errs.KindOf(err) != errs.Permission) != allowed {
			t.Errorf("%s: %v", request, err)
		}
	}
}

func TestVerifySignature(t *testing.T) {
	t.Parallel()
	g, ctx := startSecured(t, security.Required), t.Context()
	g.grant("ann", access.Read, "/a")
	const secret, text = "0123456789_0123456789_0123456789_0123456789", "GET\n\n\n1175139620\n/a/f"
	const right = "T47pFU4nWRMSAvYpe80ms0nbvaM=" // by Python's hmac
	token, err := g.access.CreateToken(ctx, &api.CreateTokenRequest{Name: "ann", S3Secret: secret})
	g.ok(token, err)
	gateway := api.NewAccessServiceClient(g.as(g.authority.Transport(security.Gateway, "gw")).conn)
	for signature, want := range map[string]string{right: "ann", "=" + right[1:]: "", "": ""} {
		reply, err := gateway.VerifySignature(ctx, &api.VerifySignatureRequest{AccessKey: token.GetId(), Text: []byte(text), Signature: []byte(signature)})
		if err != nil || reply.GetRights().GetName() != want {
			t.Errorf("%q: %v, %v", signature, reply, err)
		}
	}
	_, err = gateway.VerifySignature(ctx, &api.VerifySignatureRequest{AccessKey: "MR00000000000000000B"})
	wantKind(t, "an unknown key", err, errs.NotFound)
}

// Readers are redirected to these addresses, with their tokens.
func TestOnlyGatewaysAdvertiseWebHDFS(t *testing.T) {
	t.Parallel()
	g, ctx := startSecured(t, security.Required), t.Context()
	for name, c := range map[string]*cluster{"ann": g.user("ann", access.Write, "/"), "gw": g.as(g.authority.Transport(security.Gateway, "gw"))} {
		g.ok(api.NewClusterServiceClient(c.conn).ReportClient(ctx, &api.ReportClientRequest{ClientId: name, Gateway: &api.Gateway{WebhdfsAdvertised: name + ":1"}}))
	}
	reply, err := api.NewOverviewServiceClient(g.conn).ListReaders(ctx, &api.ListReadersRequest{OnlyWebhdfs: true})
	if all := reply.GetReaders(); err != nil || len(all) != 1 || all[0].GetWebhdfs() != "gw:1" {
		t.Errorf("%v, %v", all, err)
	}
}

func TestUsersSeeOnlyTheirOwn(t *testing.T) {
	t.Parallel()
	g, ctx := startSecured(t, security.Required), t.Context()
	ann := g.user("ann", access.Load, "/a")
	g.mount(t, "/hidden", "mem://s", nil)
	g.load(t, &api.StartLoadRequest{OnChange: true}, "/a", "/ahidden")
	g.ok(api.NewRulesServiceClient(g.conn).ChangeRule(ctx, &api.ChangeRuleRequest{Path: []byte("/ahidden"), Settings: map[string]string{"expire": "1d"}}))
	answers := func(c *cluster) []string {
		return []string{
			g.ok(c.status.Status(ctx, &api.StatusRequest{})), g.ok(c.ufs.ListUFS(ctx, &api.ListUFSRequest{})),
			g.ok(c.jobs.ListJobs(ctx, &api.ListJobsRequest{})), g.ok(c.jobs.ListSchedules(ctx, &api.ListSchedulesRequest{})),
			g.ok(api.NewRulesServiceClient(c.conn).ListRules(ctx, &api.ListRulesRequest{})),
		}
	}
	all := answers(g.cluster)
	for i, own := range answers(ann) {
		if strings.Contains(own, "hidden") || !strings.Contains(all[i], "hidden") {
			t.Errorf("she is told %s\nof %s", own, all[i])
		}
	}
	for want, r := range map[string]*api.ListRequest{"/a/": {Part: &api.ListPart{Limit: 1}}, "/a/f": {Recursive: true}} {
		r.Path = []byte("/")
		if got, err := ann.list(t, r); err != nil || !slices.Equal(got, []string{want}) {
			t.Errorf("%v: %v, %v", r, got, err)
		}
	}
	g.grant("ann", access.Read, "/0hidden/below")
	for _, p := range []string{"/0hidden", "/ahidden/f", "/a/../ahidden/f", "/none"} {
		_, err := ann.stat(t, p)
		wantKind(t, p, err, errs.Permission)
	}
	list, err := g.jobs.PutList(ctx, &api.PutListRequest{Paths: [][]byte{[]byte("/ahidden/f")}})
	g.ok(list, err)
	for _, r := range []*api.StartLoadRequest{{List: list.GetParts()}, {Globs: [][]byte{[]byte("/a*")}}} {
		_, err := ann.jobs.StartLoad(ctx, r)
		wantKind(t, r.String(), err, errs.Permission)
	}

	// Her stream of notices has none of others, and ends with her token.
	notices, err := api.NewNoticeServiceClient(ann.conn).Follow(ctx)
	g.ok(nil, err)
	g.ok(nil, notices.Send(&api.FollowRequest{}))
	g.ok(notices.Recv())
	for _, p := range []string{"/ahidden", "/a"} {
		g.ok(api.NewNoticeServiceClient(g.conn).Sync(ctx, &api.SyncRequest{Path: []byte(p)}))
	}
	for heard := ""; !strings.Contains(heard, `"/a`); {
		if heard = g.ok(notices.Recv()); strings.Contains(heard, "hidden") {
			t.Errorf("she hears %s", heard)
		}
	}
	for g.clock.advance(time.Hour); err == nil; {
		_, err = notices.Recv()
	}
	wantKind(t, "after her token has expired", err, errs.Permission)
}

func TestPermissive(t *testing.T) {
	t.Parallel()
	g := startSecured(t, security.Permissive)
	plain := g.as(security.Transport{})
	g.ok(plain.stat(t, "/a/f"))
	_, err := api.NewAccessServiceClient(plain.conn).CreateToken(t.Context(), &api.CreateTokenRequest{Name: "eve", Hash: security.HashToken("")})
	wantKind(t, "a token for later", err, errs.Permission)
	_, err = g.user("ann", access.Read, "/b").stat(t, "/a/f")
	wantKind(t, "who says who she is", err, errs.Permission)

	conn, err := g.authority.Transport(security.Client, "ann").Dial(t.Context(), "tcp", g.m.node.Address())
	g.ok(nil, err)
	defer conn.Close()
	if said, _ := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(said, "client/ann, where one of the role master is needed") {
		t.Errorf("the Raft port says %q", said)
	}
}
