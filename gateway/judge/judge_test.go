package judge

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"millrace/gateway/judge/judgetest"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

func TestOffCostsNothing(t *testing.T) {
	ctx := t.Context()
	if n := testing.AllocsPerRun(10, func() {
		if c, err := (Judge{}).User(ctx, 1234); err != nil || c.Check(access.Load, "/a") != nil {
			t.Error("refused", err)
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestChangesAreFollowed(t *testing.T) {
	cfg := securitytest.New(t).Config(security.Gateway, judgetest.Gateway)
	cfg.Mode, cfg.LocalUsers = security.Auto, []string{"1234=ann"}
	through := securitytest.Open(t, cfg, security.Gateway)
	synctest.Test(t, func(t *testing.T) {
		a := judgetest.At(access.Read, "/a")
		m := &judgetest.Masters{Grants: map[string][]access.Grant{}}
		j := New(through, m)
		for i, step := range []struct {
			change  func()
			refusal string
		}{
			{func() {}, "ann may not read /a"},
			{func() { m.Grants["ann"] = a }, "the gateway itself lacks a grant: gw may not read /a"},
			{func() { m.Grants[judgetest.Gateway] = a }, ""},
			{func() { m.Err = errs.Unavailable }, ""},
			{func() { time.Sleep(time.Hour) }, errs.Unavailable.Error()},
			{func() { m.Err, m.Grants["ann"] = nil, nil }, "ann may not read /a"},
			{func() { os.Remove(filepath.Join(cfg.Dir, security.AuthorityFile)); through.Reload() }, "ann may not read /a"},
		} {
			step.change()
			time.Sleep(access.Fresh)
			c, err := j.User(t.Context(), 1234)
			err = errors.Join(err, c.Check(access.Read, "/a"))
			if c.May(access.Read, "/a") != (step.refusal == "") || err != nil && !strings.Contains(err.Error(), step.refusal) {
				t.Errorf("step %d: %v, want %q", i, err, step.refusal)
			}
		}
	})
}

func TestMastersWithoutTheCallAllowNothing(t *testing.T) {
	cfg := securitytest.New(t).Config(security.Gateway, judgetest.Gateway)
	for _, mode := range []string{security.Permissive, security.Required} {
		cfg.Mode = mode
		j := New(securitytest.Open(t, cfg, security.Gateway), &judgetest.Masters{Err: errs.Unsupported})
		if c, err := j.Nameless(t.Context(), ""); err == nil || c.ReadsAll() {
			t.Errorf("%s: reads all: %v (%v)", mode, c.ReadsAll(), err)
		}
	}
}
