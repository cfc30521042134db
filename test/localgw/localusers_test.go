package localgw

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"millrace/api"
	"millrace/internal/access"
	"millrace/internal/must"
	"millrace/internal/testenv"
)

func TestLocalUsersWithoutSecurity(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Root)
	const reader, writer, admin = 61011, 61012, 61013
	env := []string{fmt.Sprint("MILLRACE_SECURITY_READ_UIDS=", reader), fmt.Sprint("MILLRACE_GATEWAY_WRITE_UIDS=", writer), fmt.Sprint("MILLRACE_SECURITY_ADMIN_UIDS=", admin)}
	s := newSiteWith(t, env, "256MiB", "write=through", "ttl=100ms")
	s.write(t, "d/f", "f", 10)
	s.write(t, "pinned/f", "f", 10) // attempts come in any order, and only an administrator may free what is pinned
	must.OK(t, errors.Join(os.Chmod(s.source, 0o777), os.Chmod(s.source+"/d/f", 0o644)))
	s.run(t, "sync", "/")
	ctx, master, worker := t.Context(), s.Masters()[0], s.Workers()[0]
	console, ops := master.Address("http"), worker.Address("http")
	attempts := map[string]attempt{
		"HTTP: list":     {access.Load, func(u caller) error { return u.request(ctx, console, "GET", "/api/v1/ls?path=/") }},
		"HTTP: free":     {access.Load, func(u caller) error { return u.request(ctx, console, "POST", "/api/v1/free?path=/d") }},
		"HTTP: metrics":  {access.Load, func(u caller) error { return u.request(ctx, ops, "GET", "/metrics") }},
		"HTTP: pin":      {access.Admin, func(u caller) error { return u.request(ctx, console, "POST", "/api/v1/pin?path=/pinned") }},
		"HTTP: settings": {access.Admin, func(u caller) error { return u.request(ctx, ops, "GET", "/debug/config") }},
		"pose as a worker": {access.Admin, func(u caller) error {
			return u.call(ctx, master.Address("grpc"), api.WriteService_Committed_FullMethodName)
		}},
		"pose as a master": {access.Admin, func(u caller) error {
			return u.call(ctx, worker.Address("grpc"), api.WorkerService_Figures_FullMethodName)
		}},
		"write at a worker": {access.Write, func(u caller) error { return u.writeAtWorker(ctx, worker.Address("data")) }},
		"speak Raft":        {access.Admin, func(u caller) error { return u.speakRaft(ctx, master.Address("raft")) }},
	}
	for line, needs := range map[string]access.Level{
		"cat /d/f": access.Load, "load /d": access.Load, "status": access.Load, "du --cached /": access.Load,
		"put - /UID": access.Write, "mkdir /dir-UID": access.Write,
		"ufs add /etc-UID file://" + t.TempDir(): access.Admin, "pin /pinned": access.Admin,
	} {
		attempts[line] = attempt{needs, func(u caller) error { return u.command(ctx, line) }}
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

	// The mode of a bound directory that is gone cannot be checked.
	private := filepath.Join(t.TempDir(), "private")
	must.OK(t, os.Mkdir(private, 0o700))
	s.run(t, "ufs", "add", "/back", "file://"+private, "--ufs-opt", "write=back", "--ufs-opt", "copies=1")
	must.OK(t, caller{master: master.Address("grpc")}.command(ctx, "put - /back/f"))
	must.OK(t, os.Rename(private, private+".away"))
	must.OK(t, failure(s.Run(ctx, "cat", "/back/f")))
	says(t, s.user(reader).command(ctx, "cat /back/f", "MILLRACE_CLIENT_RETRY_FOR=100ms"), "the mode of /back cannot be checked")
}
