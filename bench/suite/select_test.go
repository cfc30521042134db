package suite

import (
	"fmt"
	"strings"
	"testing"

	"millrace/bench/system"
	"millrace/internal/must"
	"millrace/test/relay"
)

func TestSelection(t *testing.T) {
	all := All(Sizes{})
	for _, c := range []struct{ suites, only, systems, want string }{
		{"near far", "tls unlink", "", "tls [plain tls unencrypted]; unlink [up]; "},
		{"near as-it-comes", "as-it-comes", "up", "epochs [up]; walk-after-ttl [up]; "},
		{"far", "cat rename", "no-worker s3-client", "cat [no-worker s3-client]; rename [no-worker]; "},
		{"native", "erasure lock", "no-worker", "lock [no-worker]; "},
		{"native", "inodes", "masters", "inodes [masters]; "},
		{"native", "", "masters", `-systems "masters": want some of four-hosts, `},
		{"fra", "", "", `-suite "fra": want some of as-it-comes, `},
		{"far", "cat tls", "", `-only "tls": want some of cat, `},
		{"far", "", "juicefs", "these flags select nothing"},
	} {
		chosen, err := Selection{Suites: strings.Fields(c.suites), Only: strings.Fields(c.only), Systems: strings.Fields(c.systems)}.Of(all)
		var got strings.Builder
		for _, s := range chosen {
			for _, r := range s.Rows {
				fmt.Fprintf(&got, "%s %v; ", r.Name, Names(r.Systems))
			}
		}
		if err == nil && got.String() != c.want || err != nil && !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%+v: %s%v", c, &got, err)
		}
	}
}

func TestTargetsHoldOnlyForTheirLink(t *testing.T) {
	for link, keeps := range map[relay.Link]bool{system.Far(): true, {}: false} {
		chosen, err := Selection{Suites: []string{"far"}, Link: &link}.Of(All(Sizes{}))
		must.OK(t, err)
		if r := chosen[0].Rows[0]; r.Link != link || len(r.Targets) > 0 != keeps {
			t.Errorf("with %+v, the row has %+v and %d targets", link, r.Link, len(r.Targets))
		}
	}
}
