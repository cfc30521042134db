package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
	"millrace/internal/size"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// TestOffToOnAndBack closes a cluster, replaces its authority and opens it again, one
// process at a time, under a user's readers who compare every byte.
func TestOffToOnAndBack(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c := prepare(t, 3, 4, func(cfg *Config) {
		cfg.Hosts = true // so that reads go by TCP
		cfg.Env = []string{"MILLRACE_SECURITY_MODE=off", "MILLRACE_SECURITY_RELOAD_INTERVAL=50ms", "MILLRACE_SECURITY_LOCAL_ROOTS=" + filepath.Dir(cfg.Dir)}
	})
	m, w := c.Masters(), c.Workers()
	members := []*Process{w[0], m[0], w[1], m[1], w[2], m[2], w[3]}
	for _, p := range members {
		p.Setenv("MILLRACE_SECURITY_DIR=" + p.SecurityDir())
	}
	must.OK(t, c.Start(bounded(t)))
	files := c.source(t, 24, 300<<10)

	cfg := security.DefaultConfig()
	cfg.Dir, cfg.ReloadInterval = t.TempDir(), size.Duration(50*time.Millisecond)
	user := securitytest.Open(t, cfg, security.Client)
	cl, err := c.Client(t.Context(), func(conf *client.Config) { conf.Security, conf.EntryCache = user, 1 })
	must.OK(t, err)
	defer cl.Close()
	ctx, quit := context.WithCancel(t.Context())
	l := &load{t: t, quit: quit}
	defer func() {
		if err := l.end(); !errors.Is(err, errNone) {
			t.Errorf("a reader saw: %v", err)
		}
	}()
	for i := range uint64(2) {
		l.wg.Go(func() { l.read(ctx, cl, files, i) })
	}

	changes := func(p *Process) int {
		log, err := os.ReadFile(p.LogFile())
		must.OK(t, err)
		return strings.Count(string(log), "the files of security have changed")
	}
	changeMembers := func(change func(*Process) error) {
		for _, p := range members {
			before := changes(p)
			must.OK(t, change(p))
			must.OK(t, harness.Until(bounded(t), func() error {
				if changes(p) == before {
					return fmt.Errorf("%s has not taken over its files", p.Name)
				}
				return nil
			}))
			l.more(12, 0)
		}
	}
	changeUser := func(err error) { must.OK(t, err); user.Reload(); l.more(12, 0) }
	changeAll := func(change func(dir string) error) {
		changeMembers(func(p *Process) error { return change(p.SecurityDir()) })
		changeUser(change(cfg.Dir))
	}
	restart := func(mode string) {
		for _, p := range members {
			must.OK(t, p.Terminate(waitTimeout))
			p.Setenv("MILLRACE_SECURITY_MODE=" + mode)
			must.OK(t, p.Start())
			must.OK(t, p.Ready(bounded(t)))
			l.more(12, 0)
		}
	}
	shows := func(mode string, count int, plain bool) {
		must.OK(t, harness.Until(bounded(t), func() error {
			st, err := cl.Status(t.Context())
			must.OK(t, err)
			n, served := 0, false
			for _, s := range st.Security {
				if served = served || len(s.Plain) > 0; s.Mode == mode {
					n++
				}
			}
			if n != count || served != plain {
				return fmt.Errorf("want %d that are %s, and plain callers: %v; there are %+v", count, mode, plain, st.Security)
			}
			return nil
		}))
	}

	first, second := securitytest.New(t), securitytest.New(t)
	for _, p := range members {
		must.OK(t, p.Certify(first.Authority))
	}
	restart(security.Permissive)
	shows(security.Permissive, len(members), true)
	admin := first.Config(security.Admin, "root").Dir
	asAdmin := func(args ...string) error {
		tool := c.Tool()
		tool.Env = append(slices.Clone(tool.Env), "MILLRACE_SECURITY_MODE=auto", "MILLRACE_SECURITY_DIR="+admin)
		_, err := harness.Run(t.Context(), tool, args...)
		return err
	}
	must.OK(t, harness.Until(bounded(t), func() error { return asAdmin("access", "grant", "ann", "read", "/") }))
	changeUser(first.Issue(cfg.Dir, security.Client, "ann", securitytest.Life))
	shows(security.Permissive, len(members), false)
	restart(security.Auto)
	shows(security.Required, len(members), false)

	changeAll(second.Trust)
	changeUser(second.Issue(cfg.Dir, security.Client, "ann", securitytest.Life))
	changeMembers(func(p *Process) error { return p.Certify(second.Authority) })
	changeAll(func(dir string) error {
		return os.Rename(filepath.Join(second.Config("", "").Dir, security.AuthorityFile), filepath.Join(dir, security.AuthorityFile))
	})
	must.OK(t, second.Trust(admin))
	if err := asAdmin("ls", "/"); err == nil || !strings.Contains(err.Error(), "unknown authority") {
		t.Errorf("with a certificate of the first authority: %v", err)
	}

	restart(security.Permissive)
	restart(security.Off)
	shows(security.Permissive, 0, false)
	c.run(t, "cat", "/f0000.bin")
	t.Logf("%d files were read", l.reads.Load())
}
