package s3fs

import (
	"crypto/rand"
	"maps"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/internal/testenv"
	"millrace/internal/testmode"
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
	t.Parallel()
	onEachServer(t, func(t *testing.T, kind string, server *testenv.S3) {
		t.Helper()
		t.Parallel()
		ufstest.RunWriter(t, func(t *testing.T) ufstest.Fixture {
			t.Helper()
			f, _ := writerFixture(t, server)
			return of(kind, f)
		})
		t.Run("Properties", func(t *testing.T) { testPropertiesStay(t, kind, server) })
		if kind != "MinIO" { // which lists no uploads by a prefix, and ends old ones itself
			t.Run("Sweep", func(t *testing.T) { testSweep(t, kind, server) })
		}
	})
}

// of adds to a fixture how its server differs.
func of(kind string, f ufstest.Fixture) ufstest.Fixture {
	if kind == "SeaweedFS" {
		f.Takes, f.GoneIsStale = func(path string) bool { return !strings.Contains(path, `\`) }, true
	}
	if kind == "MinIO" {
		f.Warning, f.Locks = "conditions on a PUT or an upload over a removed object, DELETE:", true
	}
	return f
}

func TestWriterWithVersioning(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	server := shared.Server(t, testenv.MinIO)
	ufstest.RunWriter(t, func(t *testing.T) ufstest.Fixture {
		t.Helper()
		f, b := writerFixture(t, server)
		_, err := server.Client().PutBucketVersioning(t.Context(), &s3.PutBucketVersioningInput{
			Bucket: &b.Name, VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled},
		})
		ufstest.Must(t, err)
		return of("MinIO", f)
	})
}
