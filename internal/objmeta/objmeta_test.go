package objmeta

import (
	"maps"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// Cache directories hold this encoding.
func TestEncodingIsStable(t *testing.T) {
	m := New(map[string]string{"content-type": "text/plain", "x-amz-meta-a": ""}, time.Unix(1_700_000_000, 0), HasChecksums)
	if want := Metadata("\x01\x80\xc4\x9f\xd5\x0c\x00\x1bLx-amz-meta-a@"); m != want {
		t.Errorf("got %q, want %q", m, want)
	}
	if len(common) > firstLiteral {
		t.Errorf("%d common texts have no numbers", len(common)-firstLiteral)
	}
}

func TestRoundTrip(t *testing.T) {
	text := rapid.OneOf(rapid.SampledFrom(common[:]), rapid.StringN(0, 100, 300))
	rapid.Check(t, func(t *rapid.T) {
		headers, modified := rapid.MapOfN(text, text, 0, 20).Draw(t, "headers"), rapid.Int64().Draw(t, "modified")
		m := New(headers, time.Unix(modified, 0), Unsettled)
		if !m.Valid() || !maps.Equal(maps.Collect(m.Headers()), headers) || m.Modified() != modified || !m.Is(Unsettled) || m.Is(HasChecksums) {
			t.Fatalf("%q", m)
		}
		if m[:len(m)-1].Valid() && len(m) > 2 {
			t.Fatalf("%q is valid without its last byte", m)
		}
	})
}

func TestAccepts(t *testing.T) {
	at := func(modified int64, f Flags) Metadata { return New(nil, time.Unix(modified, 0), f) }
	const before, after = 2 * time.Second, time.Millisecond // the entry was asked for
	for name, c := range map[string]struct {
		m               Metadata
		read            time.Duration
		checksums, want bool
	}{
		"nothing":                        {"", after, false, false},
		"of the entry's time":            {at(10, 0), before, false, true},
		"of an earlier time":             {at(9, 0), before, false, false},
		"of a later time":                {at(11, 0), before, false, false},
		"of another time, and new":       {at(11, 0), after, false, true},
		"unsettled":                      {at(10, Unsettled), before, false, false},
		"unsettled, and new":             {at(10, Unsettled), after, false, true},
		"without the checksums it needs": {at(10, 0), after, true, false},
		"with them":                      {at(10, HasChecksums), before, true, true},
	} {
		if got := (Query{Modified: 10, Age: time.Second, Checksums: c.checksums}).Accepts(c.m, c.read); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
