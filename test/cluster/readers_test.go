package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
)

// TestReaderKeepsToHisGrants: who may read /a is refused /b, until that is granted too.
func TestReaderKeepsToHisGrants(t *testing.T) {
	t.Parallel()
	const size = 300 << 10
	source := t.TempDir()
	for _, p := range []string{"/a/f", "/b/f", "/f"} {
		must.OK(t, os.MkdirAll(filepath.Dir(source+p), 0o700))
		must.OK(t, os.WriteFile(source+p, content(p, size), 0o600))
	}
	c := start(t, 1, 1, func(cfg *Config) { cfg.Secure, cfg.LocalRoots = true, []string{source} })
	c.addUFS(t, "/", "file://"+source, nil, "ttl=1h")
	admin, err := c.Client(t.Context(), nil)
	must.OK(t, err)
	defer admin.Close()
	grant := func(t *testing.T, name, p string) {
		t.Helper()
		must.OK(t, admin.Grant(t.Context(), client.Grant{Name: name, Level: "read", Path: p}))
	}
	user := func(t *testing.T, name string) string {
		t.Helper()
		grant(t, name, "/a")
		dir, err := c.User(t.Context(), name)
		must.OK(t, err)
		return dir
	}
	compare := func(p string, got []byte, err error) error {
		if err == nil && !bytes.Equal(got, content(p, size)) {
			return fmt.Errorf("%s has wrong bytes", p)
		}
		return err
	}

	for name, host := range map[string]string{"unix": "", "tcp": "another host"} {
		t.Run(name, func(t *testing.T) {
			sdk, err := c.Client(t.Context(), func(cfg *client.Config) {
				cfg.HostID, cfg.ReadRetryFor = host, client.Duration(2*waitTimeout) // a refusal is not waited out
				must.OK(t, cfg.Secure(user(t, name), slog.New(slog.DiscardHandler)))
			})
			must.OK(t, err)
			defer sdk.Close()
			read := func(ticketOf *client.Client, p string) error {
				e, err := ticketOf.Stat(t.Context(), p, client.StatOptions{WithTicket: true})
				if err != nil {
					return err
				}
				f, err := sdk.OpenEntry(t.Context(), e)
				must.OK(t, err)
				defer f.Close()
				got, ctx := make([]byte, size), bounded(t)
				_, err = f.ReadAtContext(ctx, got, 0)
				must.OK(t, ctx.Err())
				return compare(p, got, err)
			}
			must.OK(t, read(sdk, "/a/f"))
			for by, ticketOf := range map[string]*client.Client{"master": sdk, "worker": admin} {
				if err := read(ticketOf, "/b/f"); !errors.Is(err, client.ErrPermission) || !strings.Contains(err.Error(), name+" may not read /b/f") {
					t.Errorf("the %s says: %v", by, err)
				}
			}
			grant(t, name, "/b")
			must.OK(t, read(sdk, "/b/f"))
		})
	}

	t.Run("pins", func(t *testing.T) {
		as := func(name, level, p string) *client.Client {
			sdk, err := c.Client(t.Context(), func(cfg *client.Config) {
				must.OK(t, cfg.Secure(user(t, name), slog.New(slog.DiscardHandler)))
			})
			must.OK(t, err)
			t.Cleanup(func() { _ = sdk.Close() })
			must.OK(t, admin.Grant(t.Context(), client.Grant{Name: name, Level: "load", Path: "/"}))
			must.OK(t, admin.Grant(t.Context(), client.Grant{Name: name, Level: level, Path: p}))
			return sdk
		}
		owner, other := as("owner", "admin", "/a"), as("other", "admin", "/b")
		wantCached := func(want int64) {
			t.Helper()
			if u, err := admin.Usage(t.Context(), "/"); err != nil || u.CachedBytes != want {
				t.Fatalf("%d bytes are cached, want %d: %v", u.CachedBytes, want, err)
			}
		}
		must.OK(t, second(owner.Pin(t.Context(), "/a", "")))
		c.run(t, "load", "/")
		wantError(t, second(other.Unpin(t.Context(), "/a")), client.ErrPermission)
		wantCached(3 * size)
		for p, freed := range map[string]string{"/a/f": "0 B", "/a": "0 B", "/": "600 KiB"} {
			_, err := other.Free(t.Context(), p)
			if !errors.Is(err, client.ErrPermission) || !strings.Contains(err.Error(), "freed "+freed+", but 300 KiB are pinned") {
				t.Errorf("free %s: %v", p, err)
			}
		}
		must.OK(t, second(other.Free(t.Context(), "/f")))
		wantCached(size)
		for p, by := range map[string]*client.Client{"/a": owner, "/": admin} {
			c.run(t, "load", "/a")
			must.OK(t, second(by.Free(t.Context(), p)))
			wantCached(0)
		}
	})

	t.Run("mount", func(t *testing.T) {
		testenv.Require(t, testenv.Mounts)
		mount, err := c.AddMount()
		must.OK(t, err)
		mount.Setenv("MILLRACE_SECURITY_DIR=" + user(t, "alice"))
		must.OK(t, mount.Start())
		must.OK(t, mount.Ready(bounded(t)))
		read := func(p string) error {
			got, err := os.ReadFile(mount.MountPoint + p)
			return compare(p, got, err)
		}
		if names, err := os.ReadDir(mount.MountPoint); err != nil || len(names) != 1 || names[0].Name() != "a" {
			t.Errorf("the root shows %v: %v", names, err)
		}
		must.OK(t, read("/a/f"))
		for _, p := range []string{"/b/f", "/f", "/nothing"} {
			if err := read(p); !errors.Is(err, syscall.EACCES) {
				t.Errorf("%s: %v", p, err)
			}
		}
		grant(t, "alice", "/b")
		must.OK(t, read("/b/f"))
	})
}
