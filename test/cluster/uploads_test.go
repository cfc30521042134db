package cluster

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// uploading is a cluster with an under-store at /back that has write=back.
type uploading struct {
	*native

	cl *client.Client
	// Somebody else's way to the under-store. get is nil for a missing file.
	get func(t *testing.T, key string) []byte
	put func(t *testing.T, key string, data []byte)
}

func (n *native) bindBack(t *testing.T, uri string, options map[string]string, copies string) *uploading {
	t.Helper()
	if !n.Masters()[0].Running() {
		must.OK(t, n.Start(bounded(t)))
	}
	n.addUFS(t, "/back", uri, options, "write=back", "copies="+copies)
	return &uploading{native: n, cl: n.on(t, 0)}
}

func (n *native) overBucket(t *testing.T, copies string) *uploading {
	t.Helper()
	w := n.newBucket(t)
	n.bucket, n.proxy = w.bucket, w.proxy
	options := n.server.Options(t)
	options["endpoint"] = n.proxy.Endpoint
	u := n.bindBack(t, n.bucket.URI(""), options, copies)
	u.put = func(t *testing.T, key string, data []byte) { t.Helper(); n.bucket.Put(t, key, data) }
	u.get = func(t *testing.T, key string) []byte {
		t.Helper()
		data, err := n.object(bounded(t), key)
		must.OK(t, err)
		return data
	}
	return u
}

func (n *native) overDirectory(t *testing.T) *uploading {
	t.Helper()
	dir := t.TempDir()
	u := n.bindBack(t, "file://"+dir, nil, "1")
	u.put = func(t *testing.T, key string, data []byte) {
		t.Helper()
		must.OK(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, key)), 0o755))
		putFile(t, filepath.Join(dir, key), data)
	}
	u.get = missingIsNil(func(key string) ([]byte, error) { return os.ReadFile(filepath.Join(dir, key)) })
	return u
}

func (n *native) overHDFS(t *testing.T) *uploading {
	t.Helper()
	server := testenv.StartHDFS(t, 1)
	c := server.Client(t)
	must.OK(t, c.Mkdir("/data", 0o755))
	u := n.bindBack(t, server.URL+"/data", map[string]string{"user": "root"}, "1")
	u.put = func(t *testing.T, key string, data []byte) {
		t.Helper()
		must.OK(t, testenv.PutHDFS(c, "/data/"+key, data, 64<<20, 1))
	}
	u.get = missingIsNil(func(key string) ([]byte, error) { return c.ReadFile("/data/" + key) })
	return u
}

func overCloud(t *testing.T, c *testenv.Cloud) *uploading {
	t.Helper()
	e := c.Emulator
	u := prepareNative(t, 1, 1, func(cfg *Config) { cfg.Env = c.Env }).bindBack(t, e.URI, c.Options, "1")
	u.put = func(t *testing.T, key string, data []byte) {
		t.Helper()
		must.OK(t, e.Put(bounded(t), key, bytes.NewReader(data), int64(len(data))))
	}
	u.get = missingIsNil(func(key string) ([]byte, error) {
		data := bytes.NewBuffer([]byte{})
		if err := e.Get(bounded(t), e.URL, key, 0, 0, data); err != nil {
			return nil, err
		}
		return data.Bytes(), nil
	})
	return u
}

func missingIsNil(read func(key string) ([]byte, error)) func(*testing.T, string) []byte {
	return func(t *testing.T, key string) []byte {
		t.Helper()
		data, err := read(key)
		if !errors.Is(err, fs.ErrNotExist) {
			must.OK(t, err)
		}
		return data
	}
}

// shows checks what the cluster shows when nothing is cached; nil stands for a missing file.
func (u *uploading) shows(t *testing.T, files map[string][]byte) {
	t.Helper()
	_, _ = u.cl.Free(bounded(t), "/back") // it fails for workers that are down
	for key, data := range files {
		if data != nil {
			wantPath(t, u.cl, "/back/"+key, data)
		} else if _, err := u.cl.Stat(bounded(t), "/back/"+key, client.StatOptions{}); !errors.Is(err, client.ErrNotFound) {
			t.Fatalf("%s is still there: %v", key, err)
		}
	}
}

// arrives checks the files in the cluster before and after a flush, and in the under-store.
func (u *uploading) arrives(t *testing.T, files map[string][]byte) {
	t.Helper()
	u.shows(t, files)
	must.OK(t, u.cl.Flush(bounded(t), "/back", client.FlushOptions{}))
	for key, data := range files {
		if got := u.get(t, key); !slices.Equal(got, data) || (got == nil) != (data == nil) {
			t.Fatalf("the under-store has %d bytes at %s (%.12q), want %d (%.12q)", len(got), key, got, len(data), data)
		}
	}
	u.shows(t, files)
}

// objects puts files of their own bytes into a new directory of the under-store.
func (u *uploading) objects(t *testing.T, size int64, keys ...string) (all [][]byte) {
	t.Helper()
	for _, key := range keys {
		all = append(all, content(key, size))
		u.put(t, key, all[len(all)-1])
	}
	return all
}

func (u *uploading) write(t *testing.T, key string, o client.WriteOptions, data []byte) {
	t.Helper()
	must.OK(t, writeWith(bounded(t), u.cl, "/back/"+key, o, data))
}

func (u *uploading) rename(t *testing.T, from, to string) {
	t.Helper()
	_, err := u.cl.Rename(bounded(t), "/back/"+from, "/back/"+to, client.RenameOptions{})
	must.OK(t, err)
}

// keepPending fails the uploads to the bucket, until the proxy gets another hook.
func (u *uploading) keepPending() {
	u.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		return testenv.Fault{Disconnect: isPart(r) || isCommit(r)}
	})
}

func TestWriteBackOfOneHost(t *testing.T) {
	t.Parallel()
	n := prepareNative(t, 1, 1, roomForDrafts)
	inTurn(t, n.Cluster, func(t *testing.T) *uploading { return n.overBucket(t, "1") }, map[string]func(*testing.T, *uploading){
		"bindings": otherBindingsSeeLinksModesAndTimes, "flush": flushSaysWhyTheIndexIsNotSaved, "jobs": jobsUseTheIndex,
		"others": writersMeetWhatOthersHaveStored, "paths": writersByPathUnderWriteBack, "operations": operationsOnWriteBack,
		"prefixes": otherPrefixesSeeTheSame, "transfers": transfersAreWhole, "mistyped": flushOfAMistypedPathFails,
		"refused index": flushFailsIfTheIndexIsRefused, "unreadable index": unreadableIndexHidesNoLink, "leaving": leavingKeepsEveryFile,
		"snapshots": snapshotsOfDataSetsAreWhole,
	})
}

func TestUploads(t *testing.T) {
	t.Parallel()
	for name, over := range map[string]func(*testing.T) *uploading{
		"S3":        func(t *testing.T) *uploading { return prepareNative(t, 1, 1, nil).overBucket(t, "1") },
		"directory": func(t *testing.T) *uploading { return prepareNative(t, 1, 1, nil).overDirectory(t) },
		"HDFS":      func(t *testing.T) *uploading { return prepareNative(t, 1, 1, nil).overHDFS(t) },
		"Azure":     func(t *testing.T) *uploading { return overCloud(t, testenv.StartAzurite(t)) },
		"GCS":       func(t *testing.T) *uploading { return overCloud(t, testenv.StartFakeGCS(t)) },
	} {
		t.Run(name, func(t *testing.T) {
			if t.Parallel(); name != "S3" {
				testmode.Long(t)
			}
			u := over(t)
			// All objects are there before the cluster first lists the under-store.
			appended, renamed := u.objects(t, 9<<20+1, "append/f")[0], u.objects(t, 2<<20, "rename/old")[0]
			logs, pair := u.objects(t, onePut, "logs/log", "logs/log.1"), u.objects(t, onePut, "swap/a", "swap/b")
			t.Run("new files", func(t *testing.T) {
				files := map[string][]byte{"new/empty": {}, "new/small": []byte("x"), "new/large": content("large", inParts)}
				for key, data := range files {
					u.write(t, key, client.WriteOptions{}, data)
				}
				u.run(t, "load", "/back/new", "--verify")
				u.arrives(t, files)
			})
			t.Run("append", func(t *testing.T) {
				f := draft(t, u.cl, "/back/append/f", client.WriteOptions{Keep: true}, []byte("more"))
				appended = append(appended, "more"...)
				wantBytes(t, f, appended)
				must.OK(t, f.Close())
				u.arrives(t, map[string][]byte{"append/f": appended})
			})
			t.Run("rename and chmod", func(t *testing.T) {
				u.rename(t, "rename/old", "rename/new")
				u.arrives(t, map[string][]byte{"rename/old": nil, "rename/new": renamed})
				_, err := u.cl.SetAttr(bounded(t), "/back/rename/new", "", client.AttrChange{Mode: new(uint32(0o400)), MTime: new(time.Unix(1e9, 0))})
				must.OK(t, err)
				u.arrives(t, map[string][]byte{"rename/new": renamed})
			})
			t.Run("log rotation", func(t *testing.T) {
				u.rename(t, "logs/log.1", "logs/log.2")
				u.rename(t, "logs/log", "logs/log.1")
				u.write(t, "logs/log", client.WriteOptions{}, []byte("fresh"))
				u.arrives(t, map[string][]byte{"logs/log": []byte("fresh"), "logs/log.1": logs[0], "logs/log.2": logs[1]})
			})
			t.Run("swap", func(t *testing.T) {
				u.rename(t, "swap/a", "swap/tmp")
				u.rename(t, "swap/b", "swap/a")
				u.rename(t, "swap/tmp", "swap/b")
				u.arrives(t, map[string][]byte{"swap/a": pair[1], "swap/b": pair[0], "swap/tmp": nil})
			})
		})
	}
}

func TestUploadsKeepProperties(t *testing.T) {
	t.Parallel()
	testmode.Long(t)
	u := prepareNative(t, 1, 1, nil).overBucket(t, "1")
	plain := u.bucket.S3.Client()
	_, err := plain.PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: &u.bucket.Name, Key: new("old"), Body: strings.NewReader("one"), ContentType: new("text/x-own"), Metadata: map[string]string{"own": "1"},
		Tagging: new("keep=1"),
	})
	must.OK(t, err)
	want := func(key, data string) {
		t.Helper()
		u.arrives(t, map[string][]byte{key: []byte(data)})
		head, err := plain.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: &u.bucket.Name, Key: &key})
		if must.OK(t, err); *head.ContentType != "text/x-own" || head.Metadata["own"] != "1" {
			t.Errorf("%s has the type %s and the metadata %v", key, *head.ContentType, head.Metadata)
		}
		tags, err := plain.GetObjectTagging(t.Context(), &s3.GetObjectTaggingInput{Bucket: &u.bucket.Name, Key: &key})
		if must.OK(t, err); len(tags.TagSet) != 1 || *tags.TagSet[0].Key != "keep" {
			t.Errorf("%s has %d tags", key, len(tags.TagSet))
		}
	}
	u.rename(t, "old", "new")
	want("new", "one")
	u.write(t, "new", client.WriteOptions{Keep: true}, []byte(", two"))
	want("new", "one, two")
}

func TestReadsOutlastSegments(t *testing.T) {
	t.Parallel()
	testmode.Long(t)
	testenv.Require(t, testenv.Mounts)
	r := prepareNative(t, 1, 1, func(cfg *Config) { cfg.Secure, cfg.LocalRoots = true, []string{filepath.Dir(t.TempDir())} }).replicated()
	u := r.overBucket(t, "1")
	r.ownDisk(t, u.Workers()[0], 256<<20)
	files := map[string][]byte{"d/f": content("released", 128<<20)} // files keep their segments while half of the space is free
	// Changes are refused, not cut off: after one without an answer, a file keeps its segments for 15 minutes.
	var down atomic.Bool
	u.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
		}
		return testenv.Fault{Disconnect: down.Load()}
	})
	u.write(t, "d/f", client.WriteOptions{}, files["d/f"])
	segments := u.segmentsWith(t, files["d/f"])
	down.Store(true)
	u.shows(t, files)
	u.proxy.Inject(nil)
	u.arrives(t, files)
	awaitDeleted(t, segments)
	u.proxy.Reset()
	if u.shows(t, files); u.proxy.Snapshot().Get == 0 {
		t.Error("the file was not read from its object")
	}
	u.write(t, "d/f", client.WriteOptions{Keep: true}, []byte("more"))
	u.arrives(t, map[string][]byte{"d/f": append(files["d/f"], "more"...)})
}

func TestWorkerKilledDuringUpload(t *testing.T) {
	t.Parallel()
	testmode.Long(t)
	u := prepareNative(t, 1, 1, nil).overBucket(t, "1")
	worker := u.Workers()[0]
	for name, tc := range map[string]struct {
		at   func(*http.Request) bool
		size int64
	}{"part": {isPart, inParts}, "completion": {isCommit, inParts}, "PUT": {isCommit, 100}} {
		data := content(name, tc.size)
		killed := u.once(t, tc.at, func(*http.Request) testenv.Fault {
			return testenv.Fault{Modify: func(*http.Response) { worker.Kill() }}
		})
		u.write(t, name, client.WriteOptions{}, data)
		flushed := make(chan error, 1)
		go func() { flushed <- u.cl.Flush(bounded(t), "/back", client.FlushOptions{}) }()
		killed()
		must.Eventually(t, "the worker is killed", func() bool { return !worker.Running() })
		launch(t, worker)
		must.OK(t, <-flushed)
		u.arrives(t, map[string][]byte{name: data})
	}
}

func TestAnotherHostUploads(t *testing.T) {
	t.Parallel()
	testmode.Long(t)
	u := prepareNative(t, 1, 3, noticesSilence).overBucket(t, "3")
	files := map[string][]byte{"ckpt/small": []byte(rand.Text()), "ckpt/large": content("lost host", inParts)}
	u.keepPending()
	for key, data := range files {
		u.write(t, key, client.WriteOptions{}, data)
	}
	u.Workers()[0].Kill()
	u.proxy.Inject(nil)
	u.cl = u.on(t, 1)
	u.arrives(t, files)
}

func TestDraftsOutlastSwitches(t *testing.T) {
	t.Parallel()
	testmode.Long(t)
	u := prepareNative(t, 1, 1, roomForDrafts).overBucket(t, "1")
	files := map[string][]byte{"to-through": content("a", ownSegment), "small": []byte("small"), "to-back": content("b", ownSegment)}
	open := func(key string) *client.Writer {
		return draft(t, u.cl, "/back/"+key, client.WriteOptions{}, files[key])
	}
	large, small := open("to-through"), open("small")
	u.run(t, "ufs", "set", "/back", "write=through")
	must.OK(t, large.Close())
	must.Eventually(t, "the tree is gone", func() bool {
		mounts, err := u.cl.ListUFS(t.Context())
		return err == nil && !mounts[0].WriteBack
	})
	u.write(t, "to-through", client.WriteOptions{Keep: true}, []byte("more")) // before the worker's next heartbeat
	files["to-through"] = append(files["to-through"], "more"...)
	must.OK(t, small.Close())
	large = open("to-back")
	u.run(t, "ufs", "set", "/back", "write=back")
	u.write(t, "first", client.WriteOptions{}, nil)
	must.OK(t, large.Close())
	u.arrives(t, files)
}

func TestCommitsThatWriteBackRefuses(t *testing.T) {
	t.Parallel()
	testmode.Long(t)
	u := prepareNative(t, 1, 1, func(cfg *Config) { cfg.WorkerTOML += `upload_stall = "2s"` }).overBucket(t, "1")
	u.objects(t, 100, "d/gone")
	f, err := u.cl.OpenWriter(t.Context(), "/back/d/gone", client.WriteOptions{Keep: true})
	must.OK(t, err)
	defer f.Abort()
	_, err = f.Write([]byte("more"))
	must.OK(t, err)
	u.bucket.Delete(t, "d/gone")
	wantFailure(t, f.Close(), client.ErrStale, "d/gone")

	u.run(t, "ufs", "set", "/back", "pending_limit=1MiB")
	held := make(chan struct{})
	u.proxy.Inject(func(r *http.Request, _ string) (f testenv.Fault) {
		if isCommit(r) {
			f.Hold = held
		}
		return f
	})
	files := map[string][]byte{"first": content("first", 2<<20), "second": nil}
	u.write(t, "first", client.WriteOptions{}, files["first"])
	wantFailure(t, writeWhole(bounded(t), u.cl, "/back/second", files["first"]), client.ErrNoSpace, "pending_limit")
	close(held)
	u.arrives(t, files)
}
