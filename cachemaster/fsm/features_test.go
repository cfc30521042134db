package fsm

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/records"
	"millrace/internal/errs"
)

// metaRecord returns the file's meta record as it stands there.
func metaRecord(t *testing.T, s *Store) string {
	t.Helper()
	var record string
	err := s.db.View(func(tx *bbolt.Tx) error {
		record = string(tx.Bucket([]byte(tableMeta)).Get([]byte(metaKey)))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return record
}

// TestFirstFormat: the log of the first release gives its format. The first feature changes that.
func TestFirstFormat(t *testing.T) {
	t.Parallel()
	s := open(t, filepath.Join(t.TempDir(), "s.db"))
	mustApply(t, s, entries(t, 3, samples()[:14]...)...)
	const first = `{"format":1,"index":16,"term":1,"cluster_id":"01CLUSTER","mounts_version":3,"last_mount_id":2,` +
		`"placement_epoch":5,"whole_file_limit":67108864,"jobs_index":15,"summaries":true}`
	if d := cmp.Diff(first, metaRecord(t, s)); d != "" {
		t.Errorf("meta record: (-want +got)\n%s", d)
	}
	use := Command{UseFeature: &UsedFeature{Name: "ufs-set", Version: "v2"}}
	again := Command{UseFeature: &UsedFeature{Name: "ufs-set", Version: "v3"}}
	mustApply(t, s, entries(t, 17, use, again)...)
	record := metaRecord(t, s)
	if !strings.HasPrefix(record, `{"format":2,`) || !strings.HasSuffix(record, `,"features":[{"name":"ufs-set","version":"v2"}]}`) {
		t.Errorf("meta record after the first use of a feature: %s", record)
	}
}

func TestMissingFeatures(t *testing.T) {
	t.Parallel()
	s := open(t, filepath.Join(t.TempDir(), "s.db"))
	old := UsedFeature{Name: "rules", Version: "v2", Workers: true}
	mustApply(t, s, entries(t, 1, Command{UseFeature: &old})...)
	mustApply(t, s, entries(t, 2, Command{UseFeatures: s.State().MissingFeatures("v3")})...)
	if st := s.State(); st.MissingFeatures("v4") != nil || len(st.Features) != len(features()) || st.Features[0] != old || st.Features[1].Version != "v3" {
		t.Errorf("the features are %+v", st.Features)
	}
}

// TestUnknownFeature: an entry that says to use what this build lacks stops the
// machine.
func TestUnknownFeature(t *testing.T) {
	t.Parallel()
	const entry = `{"v":1,"use_feature":{"name":"time-travel","version":"v9"}}`
	_, err := DecodeCommand([]byte(entry))
	wantText(t, err, "time-travel", "this release lacks", "as version v9 does")
	if _, err := (Command{UseFeature: &UsedFeature{Name: "time-travel"}}).Encode(); err == nil {
		t.Error("a feature that this build lacks was proposed")
	}
}

func wantText(t *testing.T, err error, parts ...string) {
	t.Helper()
	if !errors.Is(err, errs.Invalid) {
		t.Fatalf("got %v", err)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%v does not say %q", err, part)
		}
	}
}

// TestNewerState: a file that a newer release wrote is refused and left as it is,
// also when it comes as a snapshot.
func TestNewerState(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, meta, says, hint string }{
		{"format", `{"format":3,"more":true}`, "format 3, this release reads formats 1 and 2", "use the release that wrote it"},
		{"summaries", `{"format":3,"summaries":true}`, "format 3, this release reads formats 1 and 2", "use the release that wrote it"},
		{
			"feature", `{"format":2,"features":[{"name":"ufs-set"},{"name":"time-travel","version":"v9"}]}`,
			"the cluster has used the feature time-travel, which this release lacks", "use a release that has it, as version v9 does",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			newer := filepath.Join(t.TempDir(), "newer")
			db, err := openFile(newer, 0)
			if err != nil {
				t.Fatal(err)
			}
			err = db.Update(func(tx *bbolt.Tx) error {
				return records.Change(tx, tableMeta, func(t *records.Table) { t.Put([]byte(metaKey), []byte(tc.meta)) })
			})
			if err = errors.Join(err, db.Close()); err != nil {
				t.Fatal(err)
			}
			before, err := os.ReadFile(newer)
			if err != nil {
				t.Fatal(err)
			}
			_, err = Open(newer, nil)
			wantText(t, err, tc.says, tc.hint, newer)
			after, err := os.ReadFile(newer)
			if err != nil || !bytes.Equal(before, after) {
				t.Errorf("the file was changed (%v)", err)
			}

			s := open(t, filepath.Join(t.TempDir(), "state"))
			state := s.State()
			wantText(t, s.Restore(io.NopCloser(bytes.NewReader(before))), tc.says, tc.hint)
			if s.State() != state {
				t.Error("the refused snapshot changed the state")
			}
		})
	}
}

// TestSetUFS changes options of a mount that stays the same one.
func TestSetUFS(t *testing.T) {
	t.Parallel()
	s := open(t, filepath.Join(t.TempDir(), "s.db"))
	apply := func(index uint64, c Command) Result {
		t.Helper()
		r, ok := s.Apply(entries(t, index, c)[0]).(Result)
		if !ok {
			t.Fatal("no result")
		}
		return r
	}
	options := map[string]string{"ttl": "5s"}
	set := Command{Key: "k", SetUFS: &SetUFS{Path: "/m", Was: 1, Options: options, Freshness: FreshTTL, TTLMillis: 5000}}
	bound := apply(1, Command{AddUFS: &AddUFS{Path: "/m", URI: "u", BlockSize: 7, Freshness: FreshNever}}).Mount
	want := &Mount{ID: bound.ID, Path: "/m", URI: "u", Options: options, BlockSize: 7, Freshness: FreshTTL, TTLMillis: 5000, Changed: 4}
	if d := cmp.Diff(Result{Mount: want}, apply(4, set)); d != "" {
		t.Errorf("changed: (-want +got)\n%s", d)
	}
	if st := s.State(); st.MountsVersion != 2 {
		t.Errorf("table of version %d", st.MountsVersion)
	}
	if d := cmp.Diff(Result{Mount: want}, apply(5, set)); d != "" {
		t.Errorf("the same call repeated: (-want +got)\n%s", d)
	}
	if r, ok, err := s.Answered(set); err != nil || !ok || cmp.Diff(want, r.Mount) != "" {
		t.Errorf("Answered = %v, %v, %v", r, ok, err)
	}
	set.Key = "another"
	if r := apply(6, set); !errors.Is(r.Err, errs.Stale) {
		t.Errorf("options that were made from an older mount: %v", r.Err)
	}
	if r, ok, err := s.Answered(set); err != nil || ok {
		t.Errorf("a failure is an answer: %v, %v", r, err)
	}
	set.SetUFS.Path = "/n"
	if r := apply(7, set); !errors.Is(r.Err, errs.NotFound) {
		t.Errorf("nothing is bound there: %v", r.Err)
	}
}
