package s3clients_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"

	"millrace/client"
	"millrace/gateway/s3"
	"millrace/internal/must"
	"millrace/internal/size"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// backWorld is a world with write=back on MinIO, and three views of its bucket.
type backWorld struct {
	*world

	here, there, origin view // two gateways with caches of their own, and the server
}

func newBackWorld(t *testing.T) backWorld {
	t.Helper()
	w := newWorldOn(t, testenv.StartMinIO(t), nil, "--ufs-opt", "write=back")
	through := func(c *client.Client) view { return view{w.writerOn(t, s3.ClientOf(c), func(*s3.Config) {})} }
	return backWorld{w, through(w.client), through(dial(t, w.cluster.up)), view{writer{Client: w.S3.Client(), bucket: &w.Name}}}
}

func (w backWorld) flush(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	must.OK(t, w.client.Flush(ctx, "/", client.FlushOptions{}))
}

// holdChanges keeps the cluster's changes of the keys with a prefix from the server, until release.
func (w backWorld) holdChanges(t *testing.T, prefix string) (release func()) {
	t.Helper()
	hold := make(chan struct{})
	w.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method == http.MethodGet || r.Method == http.MethodHead || !strings.HasPrefix(r.URL.Path, "/"+w.Name+"/"+prefix) {
			return testenv.Fault{}
		}
		return testenv.Fault{Hold: hold}
	})
	release = sync.OnceFunc(func() { close(hold) })
	t.Cleanup(release)
	return release
}

// view is an S3 client of the bucket.
type view struct{ writer }

func (v view) at(key string) writer {
	v.key = &key
	return v.writer
}

// put returns the new ETag. in has all but the bucket, the key and the body.
func (v view) put(t *testing.T, key, data string, in awss3.PutObjectInput) (*string, error) {
	t.Helper()
	in.Bucket, in.Key, in.Body = v.bucket, &key, strings.NewReader(data)
	out, err := v.PutObject(t.Context(), &in)
	if err != nil {
		return nil, err
	}
	return out.ETag, nil
}

func (v view) mustPut(t *testing.T, key, data string) *string {
	t.Helper()
	etag, err := v.put(t, key, data, awss3.PutObjectInput{})
	must.OK(t, err)
	return etag
}

func (v view) remove(t *testing.T, key string) {
	t.Helper()
	_, err := v.DeleteObject(t.Context(), &awss3.DeleteObjectInput{Bucket: v.bucket, Key: &key})
	must.OK(t, err)
}

func (v view) want(t *testing.T, key, data string) *awss3.GetObjectOutput {
	t.Helper()
	o, err := v.GetObject(t.Context(), &awss3.GetObjectInput{Bucket: v.bucket, Key: &key})
	must.OK(t, err)
	defer o.Body.Close()
	if got, err := io.ReadAll(o.Body); err != nil || string(got) != data {
		t.Errorf("%s has %.20q (%v), want %.20q", key, got, err, data)
	}
	return o
}

// described has the properties that wantDescribed expects.
func described() awss3.PutObjectInput {
	return awss3.PutObjectInput{ContentType: new("a/b"), Metadata: map[string]string{"owner": "ann"}, Tagging: new("team=a%20b")}
}

func (v view) wantDescribed(t *testing.T, key, data string) (etag string) {
	t.Helper()
	o := v.want(t, key, data)
	tags, err := v.GetObjectTagging(t.Context(), &awss3.GetObjectTaggingInput{Bucket: v.bucket, Key: &key})
	must.OK(t, err)
	if *o.ContentType != "a/b" || o.Metadata["owner"] != "ann" || len(tags.TagSet) != 1 || *tags.TagSet[0].Value != "a b" {
		t.Errorf("%s has the type %s, the metadata %v and %d tags", key, *o.ContentType, o.Metadata, len(tags.TagSet))
	}
	return *o.ETag
}

// list returns the keys and the common prefixes.
func (v view) list(t *testing.T, prefix, delimiter string) (names []string) {
	t.Helper()
	page, err := v.ListObjectsV2(t.Context(), &awss3.ListObjectsV2Input{Bucket: v.bucket, Prefix: &prefix, Delimiter: &delimiter})
	must.OK(t, err)
	for _, o := range page.Contents {
		names = append(names, *o.Key)
	}
	for _, p := range page.CommonPrefixes {
		names = append(names, *p.Prefix)
	}
	return names
}

func (v view) wantListed(t *testing.T, prefix, delimiter string, want ...string) {
	t.Helper()
	if got := v.list(t, prefix, delimiter); !slices.Equal(got, want) {
		t.Errorf("%q with the delimiter %q has %q, want %q", prefix, delimiter, got, want)
	}
}

func TestWriteBack(t *testing.T) {
	t.Parallel()
	w := newBackWorld(t)
	t.Run("pending changes", w.pendingChanges)
	t.Run("objects of others", w.objectsOfOthers)
	t.Run("prefixes", w.prefixes)
	t.Run("conditions", w.conditions)
	t.Run("race", w.race)
	t.Run("commit waits", w.commitWaits)
}

// pendingChanges: every kind of write succeeds and is seen while the bucket takes none.
func (w backWorld) pendingChanges(t *testing.T) {
	w.origin.mustPut(t, "p/deleted", "old")
	w.origin.mustPut(t, "p/put", "old")
	_, err := w.origin.put(t, "p/source", "source", described())
	must.OK(t, err)
	release := w.holdChanges(t, "p/")
	etag, err := w.here.put(t, "p/put", "new", described())
	must.OK(t, err)
	_, err = w.here.CompleteMultipartUpload(t.Context(), w.here.at("p/parts").upload(t, "part"))
	must.OK(t, err)
	for from, to := range map[string]string{"p/put": "p/copy-of-new", "p/source": "p/copy-of-old"} {
		_, err = w.here.CopyObject(t.Context(), &awss3.CopyObjectInput{Bucket: &w.Name, Key: &to, CopySource: new(w.Name + "/" + from)})
		must.OK(t, err)
	}
	w.here.remove(t, "p/deleted")
	check := func(v view) {
		v.wantListed(t, "p/", "", "p/copy-of-new", "p/copy-of-old", "p/parts", "p/put", "p/source")
		v.want(t, "p/parts", "part")
		for key, data := range map[string]string{"p/put": "new", "p/copy-of-new": "new", "p/copy-of-old": "source"} {
			v.wantDescribed(t, key, data)
		}
		_, err := v.GetObjectTagging(t.Context(), &awss3.GetObjectTaggingInput{Bucket: &w.Name, Key: new("p/deleted")})
		wantCode(t, err, "NoSuchKey")
	}
	check(w.there)
	if got := w.there.want(t, "p/put", "new").ETag; *got != *etag {
		t.Errorf("the ETag is %s, and the PUT has returned %s", *got, *etag)
	}
	versions, err := w.there.ListObjectVersions(t.Context(), &awss3.ListObjectVersionsInput{Bucket: &w.Name, Prefix: new("p/")})
	if must.OK(t, err); len(versions.Versions) != 5 {
		t.Errorf("%d versions are listed, want the 5 objects", len(versions.Versions))
	}
	w.here.mustPut(t, "p/parts", "replaced") // after the other gateway has listed and read it
	w.there.want(t, "p/parts", "replaced")
	w.here.mustPut(t, "p/parts", "part")
	w.origin.wantListed(t, "p/", "", "p/deleted", "p/put", "p/source")
	release()
	w.flush(t)
	check(w.there)
	check(w.origin)
}

func (w backWorld) objectsOfOthers(t *testing.T) {
	etag, err := w.origin.put(t, "o/theirs", "theirs", described())
	must.OK(t, err)
	w.here.mustPut(t, "o/ours", "ours")
	w.flush(t)
	if got := w.here.wantDescribed(t, "o/theirs", "theirs"); got != *etag {
		t.Errorf("the ETag is %s, and at the origin %s", got, *etag)
	}
	attributes := []types.ObjectAttributes{types.ObjectAttributesObjectSize}
	for key, size := range map[string]int64{"o/theirs": 6, "o/ours": 4} {
		got, err := w.here.GetObjectAttributes(t.Context(), &awss3.GetObjectAttributesInput{Bucket: &w.Name, Key: &key, ObjectAttributes: attributes})
		if must.OK(t, err); aws.ToInt64(got.ObjectSize) != size {
			t.Errorf("%s has %d bytes, want %d", key, aws.ToInt64(got.ObjectSize), size)
		}
	}
	_, err = w.here.DeleteObjectTagging(t.Context(), &awss3.DeleteObjectTaggingInput{Bucket: &w.Name, Key: new("o/theirs")})
	wantCode(t, err, "NotImplemented")
}

// prefixes: a client that deletes all that a listing shows leaves no prefix behind.
func (w backWorld) prefixes(t *testing.T) {
	testmode.Long(t)
	for _, uploaded := range []bool{false, true} {
		top := fmt.Sprint("d-", uploaded, "/")
		for _, key := range []string{"theirs/f", "marked/", "marked/f", "their-empty/"} {
			w.origin.mustPut(t, top+key, "")
		}
		_, err := w.client.Stat(t.Context(), "/"+top, client.StatOptions{Fresh: true}) // the root's listing is cached
		must.OK(t, err)
		for i := range 20 {
			w.here.mustPut(t, fmt.Sprint(top, "a/b/", i), "data")
		}
		w.here.mustPut(t, top+"empty/", "")
		w.there.want(t, top+"empty/", "")
		w.there.wantListed(t, top, "/", top+"a/", top+"empty/", top+"marked/", top+"their-empty/", top+"theirs/")
		if uploaded {
			w.flush(t)
			w.origin.want(t, top+"empty/", "")
		}
		var all types.Delete
		for _, key := range w.here.list(t, top, "") {
			all.Objects = append(all.Objects, types.ObjectIdentifier{Key: &key})
		}
		deleted, err := w.here.DeleteObjects(t.Context(), &awss3.DeleteObjectsInput{Bucket: &w.Name, Delete: &all})
		if must.OK(t, err); len(deleted.Errors) > 0 {
			t.Errorf("%s: %s", *deleted.Errors[0].Key, *deleted.Errors[0].Message)
		}
		w.there.wantListed(t, top, "/")
		w.there.wantListed(t, "d-", "/")
		w.flush(t)
		w.origin.wantListed(t, top, "")
	}
}

func (w backWorld) conditions(t *testing.T) {
	testmode.Long(t)
	absent, matching := awss3.PutObjectInput{IfNoneMatch: new("*")}, func(etag *string) awss3.PutObjectInput { return awss3.PutObjectInput{IfMatch: etag} }
	pending := w.here.mustPut(t, "c/f", "pending")
	_, err := w.there.put(t, "c/f", "refused", absent)
	wantCode(t, err, "PreconditionFailed")
	second, err := w.there.put(t, "c/f", "second", matching(pending))
	must.OK(t, err)
	if got := w.origin.want(t, "c/f", "second").ETag; *got != *second {
		t.Errorf("the origin has the ETag %s, and the PUT has returned %s", *got, *second)
	}
	_, err = w.here.put(t, "c/f", "refused", matching(pending))
	wantCode(t, err, "PreconditionFailed")
	_, err = w.here.put(t, "c/f", "third", matching(second))
	must.OK(t, err)

	w.here.remove(t, "c/f") // the bucket still has it
	_, err = w.here.put(t, "c/f", "again", absent)
	must.OK(t, err)
	w.origin.want(t, "c/f", "again")

	uploaded := w.here.mustPut(t, "c/f", "uploaded")
	w.flush(t)
	w.origin.mustPut(t, "c/f", "outsider")
	_, err = w.here.put(t, "c/f", "refused", matching(uploaded))
	wantCode(t, err, "PreconditionFailed")
	_, err = w.here.put(t, "c/f", "last", matching(w.here.want(t, "c/f", "outsider").ETag))
	must.OK(t, err)

	for key, taken := range map[string]bool{"c/free": false, "c/taken": true} {
		complete, want := w.here.at(key).upload(t, "parts"), "parts"
		if complete.IfNoneMatch = new("*"); taken {
			want = "outsider"
			w.origin.mustPut(t, key, want)
		}
		if _, err := w.here.CompleteMultipartUpload(t.Context(), complete); taken {
			wantCode(t, err, "PreconditionFailed")
		} else {
			must.OK(t, err)
		}
		w.origin.want(t, key, want)
	}
	w.flush(t) // there is no conflict
	w.origin.want(t, "c/f", "last")
}

// race: of two gateways and a direct client one gets each key, and all then read its bytes.
func (w backWorld) race(t *testing.T) {
	views := []view{w.here, w.there, w.origin}
	for round := range 12 {
		key, failures := fmt.Sprint("r/", round), make([]error, len(views))
		var racing sync.WaitGroup
		for i, v := range views {
			racing.Go(func() {
				if i == 2 { // at all stages of the others' longer way
					time.Sleep(time.Duration(round) * 3 * time.Millisecond)
				}
				_, failures[i] = v.put(t, key, fmt.Sprint(i), awss3.PutObjectInput{IfNoneMatch: new("*")})
			})
		}
		racing.Wait()
		winner := slices.Index(failures, nil)
		for i, err := range failures {
			if e, ok := errors.AsType[smithy.APIError](err); i != winner && (winner < 0 || !ok || e.ErrorCode() != "PreconditionFailed") {
				t.Fatalf("%s: %v", key, failures)
			}
			views[i].want(t, key, fmt.Sprint(winner))
		}
	}
	w.flush(t)
}

// commitWaits: a conditional PUT does not reach the bucket before the files that were put before it.
func (w backWorld) commitWaits(t *testing.T) {
	testmode.Long(t)
	impatient := view{w.writerOn(t, s3.ClientOf(w.client), func(c *s3.Config) { c.StallTimeout = size.Duration(time.Second) })}
	release, absent := w.holdChanges(t, "t/data"), awss3.PutObjectInput{IfNoneMatch: new("*")}
	w.here.mustPut(t, "t/data/0", "rows")
	_, err := impatient.put(t, "t/log/0", "commit", absent)
	wantCode(t, err, "ServiceUnavailable")
	w.origin.wantListed(t, "t/log/0", "")
	release()
	_, err = w.here.put(t, "t/log/0", "commit", absent)
	must.OK(t, err)
	w.origin.want(t, "t/data/0", "rows")
	w.origin.want(t, "t/log/0", "commit")
}

// TestWriteBackTools has the aws command, rclone and deltalake work through the gateway.
func TestWriteBackTools(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	w, dir := newBackWorld(t), t.TempDir()
	w.gateway = *w.here.Options().BaseEndpoint
	run := func(program string, args ...string) {
		cmd := exec.CommandContext(t.Context(), testenv.Program(t, program), args...)
		cmd.Env = append(clientEnv(w.world, t.TempDir(), ""), "RCLONE_CONFIG_GW_TYPE=s3", "RCLONE_CONFIG_GW_PROVIDER=Minio",
			"RCLONE_CONFIG_GW_ENV_AUTH=true", "RCLONE_CONFIG_GW_ENDPOINT="+w.gateway, "RCLONE_S3_USE_MULTIPART_ETAG=false")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s %q: %v\n%s", program, args, err, out)
		}
	}
	files := map[string][]byte{"small": []byte("x"), "sub/large": bytes.Repeat([]byte("0123456789"), 2<<20)}
	must.OK(t, os.Mkdir(filepath.Join(dir, "sub"), 0o700))
	for name, data := range files {
		must.OK(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	run("aws", "s3", "sync", dir, "s3://bucket/x/first")
	run("aws", "s3", "mv", "--recursive", "s3://bucket/x/first", "s3://bucket/x/aws")
	run("rclone", "sync", "--retries=1", "--s3-upload-cutoff=10M", dir, "gw:bucket/x/rclone")
	w.flush(t)
	for _, v := range []view{w.there, w.origin} {
		v.wantListed(t, "x/", "/", "x/aws/", "x/rclone/")
		for name, data := range files {
			v.want(t, "x/aws/"+name, string(data))
			v.want(t, "x/rclone/"+name, string(data))
		}
	}
	run("aws", "s3", "rm", "--recursive", "s3://bucket/x")
	w.flush(t)
	w.there.wantListed(t, "", "/")
	w.origin.wantListed(t, "", "")
	w.pytest(t, "tools.py::test_deltalake")
}

// TestWriteBackIsSwitched: a gateway follows the under-store's mode.
func TestWriteBackIsSwitched(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	w := newBackWorld(t)
	for _, mode := range []string{"through", "back"} {
		w.here.mustPut(t, "before-"+mode, mode)
		_, err := w.client.SetUFS(t.Context(), "/", map[string]string{"write": mode})
		must.OK(t, err)
		w.origin.want(t, "before-"+mode, mode)
		w.here.mustPut(t, mode+"/", "") // its table may be out of date
		_, err = w.here.put(t, mode+"/f", mode, described())
		must.OK(t, err)
		w.there.wantDescribed(t, mode+"/f", mode)
		w.flush(t)
		w.origin.wantDescribed(t, mode+"/f", mode)
	}
}
