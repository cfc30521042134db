package system

import (
	"crypto/rand"
	"net/http/httptest"
	"slices"
	"strings"

	"millrace/bench/rig"
	"millrace/internal/testenv"
)

// generate serves the data sets from this process.
func (b *Bucket) generate(stored []rig.Dataset) {
	var keys generatedKeys
	for _, d := range stored {
		keys = append(keys, d.Objects...)
	}
	slices.SortFunc(keys, func(a, b rig.Object) int { return strings.Compare(a.Key, b.Key) })
	s3 := testenv.NewMemoryS3()
	s3.SetBucket(BucketName, keys)
	server := httptest.NewServer(s3)
	b.Defer(func() error { server.Close(); return nil })
	b.Direct = rig.Endpoint{URL: server.URL, Region: "us-east-1", AccessKey: rand.Text(), SecretKey: rand.Text()}
}

// generatedKeys is a testenv.KeySet.
type generatedKeys []rig.Object

func (k generatedKeys) Len() int         { return len(k) }
func (k generatedKeys) Key(i int) string { return k[i].Key }

func (k generatedKeys) Object(i int) testenv.MemoryObject {
	o := testenv.NumberedKeys{Size: k[i].Size}.Object(i)
	o.Data = lazyContent(k[i])
	return o
}

// lazyContent computes an object's bytes at each read, so that listings do not.
type lazyContent rig.Object

func (c lazyContent) ReadAt(p []byte, off int64) (int, error) {
	return rig.Object(c).Reader().ReadAt(p, off)
}
