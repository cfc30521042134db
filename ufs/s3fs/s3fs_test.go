package s3fs

import (
	"crypto/rand"
	"maps"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

var shared testenv.SharedS3

func TestMain(m *testing.M) {
	shared.M = m
	goleak.VerifyTestMain(&shared)
}

// onEachServer runs a test against each real server. SeaweedFS is left to the full suite.
func onEachServer(t *testing.T, test func(t *testing.T, kind string, server *testenv.S3)) {
	t.Helper()
	t.Run("versitygw", func(t *testing.T) { test(t, "versitygw", shared.Server(t, testenv.S3Server)) })
	t.Run("MinIO", func(t *testing.T) { test(t, "MinIO", shared.Server(t, testenv.MinIO)) })
	t.Run("SeaweedFS", func(t *testing.T) {
		testmode.Long(t)
		test(t, "SeaweedFS", shared.Server(t, testenv.SeaweedFS))
	})
}

func TestConformance(t *testing.T) { onEachServer(t, testConformance) }

func testConformance(t *testing.T, kind string, server *testenv.S3) {
	t.Helper()
	options := server.Options(t)
	for _, tc := range []struct {
		name, prefix string
		pageSize     int32
	}{
		{"Bucket", "", 40},
		{"Prefix", "pre fix/ü", 10},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if tc.prefix == "" { // the tests of the program bind whole buckets
				testmode.Long(t)
			}
			ufstest.Run(t, func(t *testing.T) ufstest.Fixture {
				t.Helper()
				b := server.Bucket(t, strings.ToLower(rand.Text()))
				key := func(path string) string { return ufs.Join(tc.prefix, path) }
				if tc.prefix != "" { // what is beside the prefix must not be seen
					b.Put(t, tc.prefix+"x", []byte("beside"))
					b.Put(t, tc.prefix+"-/x", []byte("beside"))
					b.Put(t, "zzz", []byte("beside"))
				}
				return of(kind, ufstest.Fixture{
					PageSize: int(tc.pageSize),
					OpenWith: func(t testing.TB, more map[string]string) ufs.Store {
						t.Helper()
						all := maps.Clone(options)
						maps.Copy(all, more)
						s, err := Open(t.Context(), ufs.Config{URI: b.URI(tc.prefix), Options: all})
						if err != nil {
							t.Fatal(err)
						}
						return s
					},
					Open: func(t testing.TB, observer ufs.Observer) ufs.Store {
						t.Helper()
						s, err := open(t.Context(), ufs.Config{URI: b.URI(tc.prefix), Options: options, Observer: observer})
						if err != nil {
							t.Fatal(err)
						}
						s.bucket.PageSize = tc.pageSize
						return s
					},
					Put: func(t testing.TB, path string, data []byte) { t.Helper(); b.Put(t, key(path), data) },
					PutMany: func(t testing.TB, n int, object func(int) (string, []byte)) {
						t.Helper()
						b.PutMany(t, n, func(i int) (string, []byte) {
							path, data := object(i)
							return key(path), data
						})
					},
					Delete: func(t testing.TB, path string) { t.Helper(); b.Delete(t, key(path)) },
					Mkdir:  func(t testing.TB, path string) { t.Helper(); b.Put(t, key(path)+"/", nil) },
				})
			})
		})
	}
}
