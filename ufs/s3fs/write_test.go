package s3fs

import (
	"crypto/rand"
	"maps"
	"strings"
	"testing"

	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

const writePrefix = "pre fix/ü"

func writerFixture(t *testing.T, server *testenv.S3) (ufstest.Fixture, *testenv.Bucket) {
	t.Helper()
	b := server.Bucket(t, strings.ToLower(rand.Text()))
	return ufstest.Fixture{
		OpenWith: func(t testing.TB, more map[string]string) ufs.Store {
			t.Helper()
			options := server.Options(t)
			maps.Copy(options, more)
			s, err := Open(t.Context(), ufs.Config{URI: b.URI(writePrefix), Options: options})
			if err != nil {
				t.Fatal(err)
			}
			return s
		},
		Put: func(t testing.TB, path string, data []byte) { t.Helper(); b.Put(t, writePrefix+"/"+path, data) },
	}, b
}

func TestWriter(t *testing.T) {
	server := testenv.StartS3(t)
	ufstest.RunWriter(t, func(t *testing.T) ufstest.Fixture {
		t.Helper()
		f, _ := writerFixture(t, server)
		return f
	})
}
