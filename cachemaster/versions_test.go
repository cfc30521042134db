package cachemaster

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"millrace/api"
	"millrace/cachemaster/internal/convert"
	"millrace/internal/errs"
	"millrace/internal/must"
)

func wantText(t *testing.T, err error, kind errs.Kind, parts ...string) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Errorf("got %v, want kind %v", err, kind)
		return
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%v does not say %q", err, part)
		}
	}
}

// TestStatusTellsVersions: every master tells who runs what, and the features that the first leader has recorded.
func TestStatusTellsVersions(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.startAll(3)
	_, l := g.leader()
	l.mount(t, "/m", "mem://a", nil)
	for _, c := range g.up {
		_, err := c.status.ReportClient(t.Context(), &api.ReportClientRequest{ClientId: "c", Build: &api.Build{Version: "v1"}})
		if err != nil {
			t.Fatal(err)
		}
		want := []*api.BuildCount{{Version: "test", Masters: 3}, {Version: "v1", Clients: 1}}
		var got *api.StatusReply
		must.Eventually(t, "a master knows what the others run", func() bool {
			got, err = c.status.Status(t.Context(), &api.StatusRequest{})
			return err == nil && cmp.Equal(want, got.GetBuilds(), protocmp.Transform())
		})
		if !slices.ContainsFunc(got.GetFeatures(), func(f *api.UsedFeature) bool {
			return f.GetName() == "native" && f.GetDoes() != "" && f.GetVersion() == "test"
		}) {
			t.Errorf("the features are %v", got.GetFeatures())
		}
		for _, m := range got.GetMasters() {
			if m.GetVersion() != "test" {
				t.Errorf("%v", m)
			}
		}
	}
	wantKind(t, "a version without end", l.m.members.ReportClient("", &api.ReportClientRequest{
		ClientId: "c", Build: &api.Build{Version: strings.Repeat("v", convert.MaxIDLength+1)},
	}), errs.Invalid)
}
