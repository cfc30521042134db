package redact

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestClean(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(file, []byte("[default]\naws_secret_access_key = from/a+file\nregion = us-east-1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var s Secrets
	s.AddFile(file)
	s.AddEnviron([]string{"A_TOKEN=abcdef", "B_SECRET=abcdef-longer", `PASSWORD=a"b<cdef`, "TOKEN_FILE=/etc/place", "HOME=/home/ann", "C_SECRET=1"})
	for text, want := range map[string]string{ // empty: unchanged
		"from/a+file from%2Fa%2Bfile":                               "# #",
		"abcdef-longer, abcdef":                                     "#, #",
		`"a\"b<cdef" "a\"b\u003ccdef"`:                              `"#" "#"`,
		"millrace_" + strings.Repeat("0a", 32):                      "#",
		"key AKIA" + strings.Repeat("A", 16):                        "key #",
		"https://ann:p@ss@host/a@b":                                 "https://#@host/a@b",
		"?X-Amz-Signature=0af&X-Amz-Security-Token=x%2F&a=b":        "?X-Amz-Signature=#&X-Amz-Security-Token=#&a=b",
		"?sv=1&sig=a%2B&sp=r AccountKey=a2V5":                       "?sv=1&sig=#&sp=r AccountKey=#",
		`{"password": "x", "e": "token=\"y\""}`:                     `{"password": "#", "e": "token=\"#\""}`,
		"Authorization: Bearer x.y":                                 "Authorization: Bearer #",
		"-----BEGIN PRIVATE KEY-----\nx\n-----END PRIVATE KEY-----": "#",
		"/etc/place /home/ann us-east-1 1 s3://bucket/a@b":          "",
		`token_file = "/etc/t" secret_key_env=NAME`:                 "",
		`{"path": "/token=", "size": 1}`:                            "",
	} {
		want = strings.ReplaceAll(cmp.Or(want, text), "#", Mark)
		if got := string(s.Clean([]byte(text))); got != want {
			t.Errorf("%s became %s, want %s", text, got, want)
		}
	}
}
