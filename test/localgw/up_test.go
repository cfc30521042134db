package localgw

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/client"
	"millrace/gateway/local/localtest"
	"millrace/internal/access"
	"millrace/internal/daemon"
	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/testenv"
	"millrace/launch/process"
	"millrace/test/harness"
	"millrace/test/hosts"
)

// The users of the tests of `up`: one who ran sudo, one in security.read_uids, and one in no list.
const sudoUser, listedUser, stranger = 61021, 61022, 61023

// upSite is `sudo millrace up native:` with the file /f, in directories that all users can reach.
type upSite struct {
	*harness.Up

	socket string             // the gateway's
	admin  security.Transport // of a site with certificates
}

func newUpSite(t *testing.T, env []string, flags ...string) *upSite {
	t.Helper()
	testenv.Require(t, testenv.Root, testenv.Fuse)
	dir := t.TempDir()
	s := &upSite{socket: dir + "/gateway"}
	s.Up = harness.NewUp(process.Program{Binary: binary, Env: append(env,
		fmt.Sprint("SUDO_UID=", sudoUser), fmt.Sprint("SUDO_GID=", sudoUser), fmt.Sprint("MILLRACE_SECURITY_READ_UIDS=", listedUser),
		"MILLRACE_GATEWAY_UNIX_SOCKET="+s.socket, "MILLRACE_GATEWAY_S3_BUCKETS=all=/",
	)}, dir, "native:", dir+"/mnt", append(flags, "--cache", dir+"/cache:64MiB")...)
	for _, p := range []string{filepath.Dir(dir), dir, s.Data, dir + "/cache"} {
		must.OK(t, errors.Join(os.MkdirAll(p, 0o755), os.Chmod(p, 0o755)))
	}
	s.EndWith(t)
	must.OK(t, s.Launch(t.Context()))
	must.OK(t, errors.Join(os.WriteFile(s.MountPoint+"/f", []byte(upContent), 0o644), os.Chmod(s.MountPoint+"/f", 0o644)))
	must.OK(t, failure(s.Run(t.Context(), "load", "/f")))
	return s
}

const upContent = "only for the owner of up"

// attempt is a request that needs a level.
type attempt struct {
	needs access.Level
	do    func(caller) error
}

// setsRules stands for the level of the user who ran sudo, in the table of attempts.
const setsRules = access.Write

// attempts returns requests for each port and socket, and fails for one that it has none for.
func (s *upSite) attempts(t *testing.T) map[string]attempt {
	t.Helper()
	ctx, all, ticket := t.Context(), map[string]attempt{}, s.ticket(t)
	for line, needs := range map[string]access.Level{
		"cat /f": access.Read, "ls /": access.Read, "status": access.Read, "load /f": access.Load, "put - /UID": access.Write,
		"pin /f": setsRules, "ufs set / copies=1": access.Admin,
	} {
		all[line] = attempt{needs, func(u caller) error { return u.command(ctx, line) }}
	}
	addresses := daemon.Running(s.Data)
	if len(addresses) != 4 {
		t.Fatalf("want a master, a worker, a gateway and a mount: %v", addresses)
	}
	for role, ports := range addresses {
		for port, at := range ports {
			if strings.HasPrefix(at, "[::]:") || strings.HasPrefix(at, "0.0.0.0:") {
				at = hosts.ClientAddress + at[strings.LastIndex(at, ":"):]
			}
			add := func(what string, needs access.Level, do func(caller) error) {
				all[role+" "+port+": "+what] = attempt{needs, do}
			}
			request := func(method, page string, needs access.Level) {
				add(page, needs, func(u caller) error {
					return u.request(ctx, at, method, strings.ReplaceAll(page, "UID", fmt.Sprint(u.uid)))
				})
			}
			call := func(method string) {
				add(method, access.Admin, func(u caller) error { return u.call(ctx, at, method) })
			}
			switch kind, _, _ := strings.Cut(role, "-"); kind + " " + port {
			case "master http":
				request("GET", "/api/v1/ls?path=/", access.Read)
				request("GET", "/api/v1/health", access.Read)
				request("POST", "/api/v1/pin?path=/f", setsRules)
				fallthrough
			case "worker http", "mount http", "gateway http":
				request("GET", "/metrics", access.Read)
				request("GET", "/debug/config", access.Admin)
			case "master grpc":
				call(api.WriteService_Committed_FullMethodName)
			case "master raft":
				add("connect", access.Admin, func(u caller) error { return u.speakRaft(ctx, at, 0) })
			case "worker grpc":
				call(api.WorkerService_Figures_FullMethodName)
			case "worker data":
				add("write", access.Write, func(u caller) error { return u.writeAtWorker(ctx, at) })
				add("read", access.Read, func(u caller) error { return u.readAtWorker(ctx, "tcp", at, ticket) })
			case "worker unix":
				must.OK(t, errors.Join(os.Chmod(filepath.Dir(at), 0o711), os.Chmod(at, 0o666))) // as an operator might
				add("read", access.Read, func(u caller) error { return u.readAtWorker(ctx, "unix", at, ticket) })
			case "gateway s3":
				request("GET", "/all/f", access.Read)
				request("GET", "/all?list-type=2", access.Read)
			case "gateway webhdfs":
				request("GET", "/webhdfs/v1/f?op=OPEN", access.Read)
				request("GET", "/webhdfs/v1/?op=LISTSTATUS", access.Read)
				request("PUT", "/webhdfs/v1/web-UID?op=MKDIRS", access.Write)
			case "gateway unix":
				add("read", access.Read, func(u caller) error { return readItem(u.dialGateway(t, at), object{"path": "/f"}) })
				add("list", access.Read, func(u caller) error {
					return failure(u.dialGateway(t, at).Call(object{"op": "list", "path": "/"}, nil))
				})
				add("watch", access.Read, func(u caller) error { return failure(u.dialGateway(t, at).Call(object{"op": "watch"}, nil)) })
				add("mkdir", access.Write, func(u caller) error {
					return failure(u.dialGateway(t, at).Call(object{"op": "mkdir", "path": fmt.Sprint("/socket-", u.uid)}, nil))
				})
			default:
				t.Errorf("nothing is tried at the %s address of %s", port, role)
			}
		}
	}
	return all
}

func (u caller) readAtWorker(ctx context.Context, network, address string, ticket *block.Ticket) error {
	c, err := u.dialWorker(ctx, network, address)
	if err != nil {
		return err
	}
	defer c.Close()
	return failure(c.OpenRead(ctx, ticket, make([]byte, len(upContent)), 0, blockio.ReadOptions{}))
}

// ticket returns that of /f, as if a caller had stolen it.
func (s *upSite) ticket(t *testing.T) *block.Ticket {
	t.Helper()
	cfg := client.DefaultConfig()
	cfg.Masters, cfg.Security = []string{s.Masters}, s.admin
	c, err := client.Dial(t.Context(), cfg, slog.New(slog.DiscardHandler), nil)
	must.OK(t, err)
	defer c.Close()
	e, err := c.Stat(t.Context(), "/f", client.StatOptions{WithTicket: true})
	must.OK(t, err)
	return e.Ticket
}

func (u caller) dialGateway(t *testing.T, socket string) *localtest.Conn {
	t.Helper()
	c, err := testenv.AsUser(u.uid, func() (*localtest.Conn, error) { return localtest.Dial(t.Context(), socket) })
	must.OK(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// try wants users to be served as far as their levels go. Those without one must be told how to get it.
func (s *upSite) try(t *testing.T, levels map[int]access.Level) {
	t.Helper()
	for name, a := range s.attempts(t) {
		for uid, level := range levels {
			err, want := a.do(caller{master: s.Masters, uid: uid}), fmt.Sprint("add ", uid, " to the server")
			if level >= a.needs && err != nil || level < a.needs && !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("uid %d, %s: %v", uid, name, err)
			} else if level == 0 {
				says(t, err.Error(), "security.read_uids")
			}
		}
	}
}

func TestUpServesItsOwners(t *testing.T) {
	t.Parallel()
	s := newUpSite(t, nil)
	s.checkFilesArePrivate(t)
	s.try(t, map[int]access.Level{sudoUser: access.Write, listedUser: access.Load, stranger: 0})

	// The kernel has cached all of this for root and the first user, and asks the mount nothing for the others.
	must.OK(t, os.Chmod(s.MountPoint, 0o777))
	for _, uid := range []int{sudoUser, listedUser, stranger} {
		way := byKernel(t.Context(), s.MountPoint, uid)
		for op, p := range map[string]string{"read": "/f", "list": "", "put": "/by-kernel"} {
			verdict(t, fmt.Sprint("uid ", uid, " in the mount: ", op), uid == sudoUser, way[op](p, ""))
		}
	}
	must.OK(t, failure(s.Run(t.Context(), "remount", s.MountPoint)))
	verdict(t, "after a remount, the user of sudo", true, byKernel(t.Context(), s.MountPoint, sudoUser)["read"]("/f", ""))
	verdict(t, "after a remount, a stranger", false, byKernel(t.Context(), s.MountPoint, stranger)["read"]("/f", ""))
	s.try(t, map[int]access.Level{stranger: 0})
}

// checkFilesArePrivate wants nothing open to others in the data and cache directories, although those are.
func (s *upSite) checkFilesArePrivate(t *testing.T) {
	t.Helper()
	for _, dir := range []string{s.Data, s.Dir + "/cache"} {
		must.OK(t, filepath.WalkDir(dir, func(p string, e fs.DirEntry, err error) error {
			if err != nil || p == dir || e.Name() == daemon.AddressesFile || e.Type() == fs.ModeSocket { // a socket checks its callers
				return err
			}
			if info, err := e.Info(); err == nil && info.Mode()&0o077 != 0 {
				t.Errorf("%s has the mode %v", p, info.Mode())
			} else if e.IsDir() {
				return fs.SkipDir
			}
			return nil
		}))
	}
}

func TestAllowOtherOpensOnlyTheMountOfUp(t *testing.T) {
	t.Parallel()
	s := newUpSite(t, nil, "--mount-opt", "allow_other", "--num-workers", "1")
	must.OK(t, os.WriteFile(s.MountPoint+"/own", nil, 0o600))
	way := byKernel(t.Context(), s.MountPoint, stranger)
	verdict(t, "a file of mode 0644", true, way["read"]("/f", ""))
	verdict(t, "a file of mode 0600", false, way["read"]("/own", ""))
	s.try(t, map[int]access.Level{sudoUser: access.Write, stranger: 0})
}

func TestUpWithSecurityOffServesAll(t *testing.T) {
	t.Parallel()
	s := newUpSite(t, []string{"MILLRACE_SECURITY_MODE=off"})
	must.OK(t, caller{master: s.Masters, uid: stranger}.command(t.Context(), "cat /f"))
}
