package localgw

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/blockio"
	"millrace/internal/access"
	"millrace/internal/must"
	"millrace/internal/protocol"
	"millrace/internal/rpcerr"
	"millrace/internal/testenv"
)

// localUser is a user of this host who tries a cluster without security.
type localUser struct {
	master string // its gRPC address
	uid    int
}

func (s *site) user(uid int) localUser { return localUser{s.Addresses()[0], uid} }

func (u localUser) dial(ctx context.Context, network, address string) (net.Conn, error) {
	return testenv.DialAs(ctx, u.uid, network, address)
}

func (u localUser) command(ctx context.Context, line string, env ...string) error {
	program, err := os.Open(binary) // whose directory is closed to other users
	if err != nil {
		return err
	}
	defer program.Close()
	cmd := exec.CommandContext(ctx, "/proc/self/fd/3", strings.Fields(strings.ReplaceAll(line, "UID", fmt.Sprint(u.uid)))...)
	cmd.Dir, cmd.ExtraFiles, cmd.Stdin = "/", []*os.File{program}, strings.NewReader("new")
	cmd.Env = append([]string{"HOME=/nonexistent", "MILLRACE_MASTERS=" + u.master}, env...)
	cmd.SysProcAttr = credentialOf(u.uid)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

func (u localUser) request(ctx context.Context, address, method, page string) error {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+address+page, nil)
	if err != nil {
		return err
	}
	resp, err := webAs(u.uid).Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}

func (u localUser) call(ctx context.Context, address, method string) error {
	cc, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUserAgent(fmt.Sprint("millrace/", protocol.Number)),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return u.dial(ctx, "tcp", address) }))
	if err != nil {
		return err
	}
	defer cc.Close()
	return rpcerr.FromStatus(cc.Invoke(ctx, method, &api.GetPassRequest{}, &api.GetPassRequest{})) // any empty message
}

// writeAtWorker goes past the masters, which the SDK would ask first.
func (u localUser) writeAtWorker(ctx context.Context, address string) error {
	c, err := testenv.AsUser(u.uid, func() (*blockio.Conn, error) {
		return blockio.Dial(ctx, "tcp", address, blockio.DefaultClientConfig())
	})
	if err != nil {
		return err
	}
	defer c.Close()
	head, err := proto.Marshal(&api.DraftRequest{Op: api.DraftOp_DRAFT_OP_DISCARD, Id: rand.Text(), Path: []byte("/new")})
	if err != nil {
		return err
	}
	return failure(c.Write(ctx, head, nil, make([]byte, 4096)))
}

// speakRaft returns what the master says to a peer who sends nothing but an opening. With certificates,
// a master waits for the first byte.
func (u localUser) speakRaft(ctx context.Context, address string, opening ...byte) error {
	nc, err := u.dial(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer nc.Close()
	if len(opening) > 0 {
		_, err = nc.Write(opening)
	} else {
		err = nc.(*net.TCPConn).CloseWrite()
	}
	if err != nil {
		return err
	}
	said, err := io.ReadAll(nc)
	if len(said) > 0 {
		err = errors.New(string(said))
	}
	return err
}

func TestLocalUsersWithoutSecurity(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Root)
	const reader, writer, admin = 61011, 61012, 61013
	env := []string{fmt.Sprint("MILLRACE_GATEWAY_WRITE_UIDS=", writer), fmt.Sprint("MILLRACE_SECURITY_ADMIN_UIDS=", admin)}
	s := newSiteWith(t, env, "256MiB", "write=through", "ttl=100ms")
	s.write(t, "d/f", "f", 10)
	must.OK(t, errors.Join(os.Chmod(s.source, 0o777), os.Chmod(s.source+"/d/f", 0o644)))
	s.run(t, "sync", "/")
	ctx, master, worker := t.Context(), s.Masters()[0], s.Workers()[0]
	console, ops := master.Address("http"), worker.Address("http")
	attempts := map[string]attempt{
		"HTTP: list":     {access.Load, func(u localUser) error { return u.request(ctx, console, "GET", "/api/v1/ls?path=/") }},
		"HTTP: free":     {access.Load, func(u localUser) error { return u.request(ctx, console, "POST", "/api/v1/free?path=/d") }},
		"HTTP: metrics":  {access.Load, func(u localUser) error { return u.request(ctx, ops, "GET", "/metrics") }},
		"HTTP: pin":      {access.Admin, func(u localUser) error { return u.request(ctx, console, "POST", "/api/v1/pin?path=/d") }},
		"HTTP: settings": {access.Admin, func(u localUser) error { return u.request(ctx, ops, "GET", "/debug/config") }},
		"pose as a worker": {access.Admin, func(u localUser) error {
			return u.call(ctx, master.Address("grpc"), api.WriteService_Committed_FullMethodName)
		}},
		"pose as a master": {access.Admin, func(u localUser) error {
			return u.call(ctx, worker.Address("grpc"), api.WorkerService_Figures_FullMethodName)
		}},
		"write at a worker": {access.Write, func(u localUser) error { return u.writeAtWorker(ctx, worker.Address("data")) }},
		"speak Raft":        {access.Admin, func(u localUser) error { return u.speakRaft(ctx, master.Address("raft")) }},
	}
	for line, needs := range map[string]access.Level{
		"cat /d/f": access.Load, "load /d": access.Load, "status": access.Load, "du --cached /": access.Load,
		"put - /UID": access.Write, "mkdir /dir-UID": access.Write,
		"ufs add /etc-UID file://" + t.TempDir(): access.Admin, "pin /d": access.Admin,
	} {
		attempts[line] = attempt{needs, func(u localUser) error { return u.command(ctx, line) }}
	}
	lists := map[access.Level]string{access.Write: "gateway.write_uids", access.Admin: "security.admin_uids"}
	for uid, level := range map[int]access.Level{reader: access.Load, writer: access.Write, admin: access.Admin} {
		for name, a := range attempts {
			err := a.do(s.user(uid))
			if level >= a.needs && err != nil || level < a.needs && !strings.Contains(fmt.Sprint(err), fmt.Sprint(uid, " to the server's ", lists[a.needs])) {
				t.Errorf("uid %d, %s: %v", uid, name, err)
			}
		}
	}
	says(t, s.run(t, "jobs", "ls"), access.LocalName(reader))
	if _, err := os.Stat(fmt.Sprint(s.source, "/", reader)); err == nil {
		t.Error("the reader has written a file")
	}
}
