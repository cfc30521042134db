package fsm

import (
	"bytes"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/must"
)

func TestHosts(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "s.db")
	s := open(t, file)
	join := func(name, key string) Command {
		return Command{JoinHost: &JoinHost{Host: Host{Name: name, Role: "worker", Key: key}}}
	}
	remove := func(name, key string, at int64) Command {
		return Command{RemoveHost: &RemoveHost{Host: Host{Name: name, Role: "worker", Key: key}, AtMillis: at, UntilMillis: at + 90}}
	}
	var stored bytes.Buffer
	for i, step := range []struct {
		command Command
		want    errs.Kind
	}{
		{command: join("a", "1")},
		{command: Command{SetGrant: &SetGrant{Name: "a", Grant: Grant{Path: "/"}}}},
		{command: join("a", "1")}, // which does not bring the grant back
		{join("a", "2"), errs.Exists},
		{command: Command{CreateToken: &Token{ID: "T", Name: "ann"}}},
		{command: Command{CreateToken: &Token{ID: "J", Join: "worker"}}},
		{join("ann", "2"), errs.Exists},
		{command: Command{RegisterMaster: &Master{ID: "m0"}}},
		{join("m0", "2"), errs.Exists},
		{command: Command{JoinHost: &JoinHost{Host: Host{Name: "m0", Role: "master", Key: "0"}, Trusted: true}}},
		{command: join("b", "2")},
		{command: remove("b", "2", 10)},
		{join("other", "2"), errs.Permission},
		{command: join("b", "3")},
		{command: remove("b", "2", 20)}, // a repetition, which must not hit the new b
		{command: join("c", "4")},
		{command: remove("c", "4", 100)}, // when the certificates of 2 have expired
		{Command{PutSecret: &Secret{Name: "keys"}}, errs.NotFound},
		{command: Command{PutSecret: &Secret{Name: "keys", Content: []byte("sealed")}}},
	} {
		log := entries(t, uint64(i+1), step.command)[0]
		if err := s.Apply(log).(Result).Err; (err == nil) != (step.want == 0) || errs.KindOf(err) != step.want {
			t.Fatalf("step %d: %v, want %v", i, err, step.want)
		}
		stored.Write(append(log.Data, '\n'))
	}
	golden(t, "hosts.json", stored.Bytes())
	st := s.State()
	got := slices.Concat(slices.Sorted(maps.Keys(st.Hosts.Joined)), slices.Sorted(maps.Keys(st.Hosts.Denied)), slices.Sorted(maps.Keys(st.Access.Grantees)))
	if want := []string{"a", "b", "m0", "4", "b", "m0"}; !slices.Equal(got, want) {
		t.Errorf("hosts, denied keys and grantees are %q, want %q", got, want)
	}
	if r := st.Access.RightsOf("b"); !r.May(access.Load, "/") || r.MaySomewhere(access.Write) {
		t.Errorf("a new host has %v", r)
	}
	must.OK(t, s.Close())
	same(t, "opened again", st, open(t, file).State())
}
