package mountinfo

import "testing"

const sample = `22 1 254:0 / / rw,relatime - ext4 /dev/vda rw
36 22 0:40 /sub\040dir /mnt/x ro shared:7 - fuse.millrace millrace:///a ro,user_id=1000,group_id=7
37 36 0:41 / /mnt/x/twice rw - tmpfs tmpfs rw
38 37 0:42 / /mnt/x/twice rw - nfs4 server:/ rw
not a line
41 22 0:x / /broken - y z
`

func TestParse(t *testing.T) {
	all := Parse(sample)
	want := Entry{Minor: 40, Root: "/sub dir", Point: "/mnt/x", Type: "fuse.millrace", Source: "millrace:///a", UID: 1000}
	if len(all) != 4 || all[1] != want {
		t.Fatalf("%+v", all)
	}
	if m, ok := all.At("/mnt/x/twice"); !ok || m.Type != "nfs4" {
		t.Errorf("the visible one is %+v", m)
	}
	if _, ok := all.At("/mnt"); ok {
		t.Error("/mnt is a mount point")
	}
}

func TestCovering(t *testing.T) {
	for _, tc := range []struct {
		name  string
		index int
		rest  string
	}{{"/", 0, ""}, {"/mnt/xy", 0, "mnt/xy"}, {"/mnt/x", 1, ""}, {"/mnt/x/twice/a/b", 3, "a/b"}} {
		if index, rest := Parse(sample).Covering(tc.name); index != tc.index || rest != tc.rest {
			t.Errorf("%+v: got %d, %q", tc, index, rest)
		}
	}
	if index, _ := Table(nil).Covering("/x"); index != -1 {
		t.Errorf("without mounts: %d", index)
	}
}

// What is no escape stays as it is.
func TestUnescape(t *testing.T) {
	for in, want := range map[string]string{`a\040b\011`: "a b\t", `\`: `\`, `\04`: `\04`, `\999`: `\999`, "": ""} {
		if got := unescape(in); got != want {
			t.Errorf("%q becomes %q, want %q", in, got, want)
		}
	}
}
