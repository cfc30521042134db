package objstore

import (
	"testing"
	"time"
)

func TestTag(t *testing.T) {
	at := time.Date(2024, 5, 6, 7, 8, 9, 987654321, time.UTC)
	for _, tc := range []struct {
		etag, want string
		strong     bool
	}{
		{`"abc"`, "abc", true},
		{`abc`, "abc", true},
		{`"abc-17"`, "abc-17", true},
		{`W/"abc"`, "lm:1714979289:5", false},
		{"", "lm:1714979289:5", false},
		{`""`, "lm:1714979289:5", false},
		{`"lm:1:2"`, "lm:1714979289:5", false},
		{`"a b"`, "lm:1714979289:5", false},
		{`"a"b"`, "lm:1714979289:5", false},
		{"\"a\r\nX: y\"", "lm:1714979289:5", false},
		{`"`, "lm:1714979289:5", false},
	} {
		v := Object{ETag: tc.etag, Modified: at, Size: 5}
		if got := v.Tag(); got != tc.want {
			t.Errorf("the tag of %q is %q, want %q", tc.etag, got, tc.want)
		}
		for _, age := range []time.Duration{-time.Hour, 0, settleTime} {
			if got := v.unsettled(at.Add(age)); got == tc.strong {
				t.Errorf("%q at the age %v: unsettled %v", tc.etag, age, got)
			}
		}
		if v.unsettled(at.Add(settleTime + 1)) {
			t.Errorf("%q never settles", tc.etag)
		}
	}
	if got, ok := TagModified("lm:1714979289:5"); !ok || !got.Equal(at.Truncate(time.Second)) {
		t.Errorf("got %v, %v", got, ok)
	}
	for _, tag := range []string{"abc", "lm:", "lm:x:1", ""} {
		if _, ok := TagModified(tag); ok {
			t.Errorf("%q has a time", tag)
		}
	}
}

// FuzzTag holds that a tag goes back into a header as it came, and that a tag
// is never empty.
func FuzzTag(f *testing.F) {
	f.Add(`"abc"`)
	f.Add(`W/"abc"`)
	f.Add("\x80")
	f.Add("")
	f.Fuzz(func(t *testing.T, etag string) {
		tag := (&Object{ETag: etag, Size: 1}).Tag()
		strong, ok := StrongTag(etag)
		if tag == "" || (ok && (strong != tag || (etag != tag && etag != `"`+tag+`"`))) {
			t.Errorf("%q: tag %q, strong %q", etag, tag, strong)
		}
		if again, same := StrongTag(`"` + tag + `"`); ok && (!same || again != tag) {
			t.Errorf("%q: %q becomes %q", etag, tag, again)
		}
	})
}
