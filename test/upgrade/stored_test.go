package upgrade

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"millrace/block"
	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// stored is a cluster that keeps data of each kind, and has a mount of each build.
type stored struct {
	*trip

	proxy    *testenv.CountingProxy // before the bucket of /back
	old, new *harness.Process
	trees    map[string]string // what describe must say of some directories
}

// TestStoredDataOfTheThirdRelease has that release store native files, shards, a snapshot, a clone, a
// copy and pending uploads. They stay whole in a mixed cluster, in this build, and after a downgrade.
func TestStoredDataOfTheThirdRelease(t *testing.T) {
	testmode.Long(t)
	testenv.Require(t, testenv.Fuse)
	s := storeAllKinds(t, testenv.ThirdRelease)
	masters, workers := s.Masters(), s.Workers()

	s.switchTo(s.now, masters[:1], workers[:3])
	for _, leader := range masters[:2] {
		s.lead(leader)
		s.writeTree(s.old, "scratch/old-under-"+leader.Name)
		s.writeTree(s.new, "scratch/new-under-"+leader.Name)
		s.verify()
	}

	s.switchTo(s.now, masters[1:], workers[3:])
	s.verify()
	s.run(s.now, "fsck")
	s.usesTheCopy()
	s.run(s.now, "snapshot", "rm", "/scratch/snapshot") // the clone has its bytes too
	delete(s.trees, "scratch/snapshot")
	s.encode(s.now, "/scratch/restored")

	for _, p := range workers[:2] { // now parity is needed
		must.OK(t, p.Terminate(waitTimeout))
	}
	s.verify()
	for _, p := range workers[:2] {
		must.OK(t, p.Start())
		must.OK(t, p.Ready(bounded(t)))
	}

	s.switchTo(s.released, masters, workers)
	s.verify()
	s.run(s.released, "fsck")

	s.switchTo(s.now, masters, workers)
	s.uploadsWhatIsPending() // its flush activates write-back-rounds, which prevents downgrades
	s.verify()
}

func storeAllKinds(t *testing.T, release testenv.Release) *stored {
	t.Helper()
	server := testenv.StartS3(t)
	s := &stored{proxy: testenv.Proxy(t, server.Endpoint), trees: map[string]string{}}
	s.trip = start(t, release, harness.Config{Workers: block.Shards, Hosts: true, WorkerTOML: fmt.Sprintf("durable_dir = %q", durableDir(t))})
	bind := func(path string, bucket *testenv.Bucket, endpoint, write string) {
		add, options := []string{"ufs", "add", path, bucket.URI("")}, server.Options(t)
		options["endpoint"], options["write"] = endpoint, write
		for key, value := range options {
			add = append(add, "--ufs-opt", key+"="+value)
		}
		s.run(s.released, add...)
	}
	bucket := server.Bucket(t, "back")
	for _, key := range []string{"d/moved", "d/removed", "d/replaced"} {
		bucket.Put(t, key, []byte(key))
	}
	bind("/back", bucket, s.proxy.Endpoint, "back")
	bind("/bucket", bucket, server.Endpoint, "read-only")
	bind("/backup", server.Bucket(t, "backup"), server.Endpoint, "through")
	s.run(s.released, "ufs", "add", "/scratch", "native:")
	s.run(s.released, "status", "--wait", waitTimeout.String())
	s.old, s.new = s.addMount(s.released), s.addMount(s.now)

	s.writeTree(s.old, "scratch/cold")
	s.encode(s.released, "/scratch/cold")
	s.writeTree(s.old, "scratch/work")
	s.run(s.released, "snapshot", "create", "/scratch/work", "/scratch/snapshot")
	s.run(s.released, "clone", "/scratch/snapshot", "/scratch/clone")
	s.trees["scratch/snapshot"], s.trees["scratch/clone"] = s.trees["scratch/work"], s.trees["scratch/work"]
	s.change(s.old, "scratch/work", `echo more >> small; echo x | dd of=d/large bs=1 seek=9 conv=notrunc`)
	s.run(s.released, "copy", "/scratch/work", "/backup/work")

	s.proxy.Inject(func(_ *http.Request, op string) testenv.Fault {
		return testenv.Fault{Disconnect: op == testenv.OpPut || op == testenv.OpDelete}
	})
	s.change(s.old, "back/d", `mv moved there; rm removed; echo ours > replaced; head -c 1M /dev/urandom > new; touch _SUCCESS`)
	return s
}

// sh runs a script in a directory of a mount.
func (s *stored) sh(mount *harness.Process, dir, script string) string {
	s.t.Helper()
	out, err := exec.CommandContext(bounded(s.t), "bash", "-euo", "pipefail", "-c", `cd "$0"; `+script, mount.MountPoint+"/"+dir).CombinedOutput()
	if err != nil {
		s.t.Fatalf("in %s of %s: %s: %v\n%s", dir, mount.Name, script, err, out)
	}
	return string(out)
}

const (
	checksums = `find . -type f -exec sha256sum {} + | sort`
	// describe prints the names, attributes and bytes of a tree.
	describe = `find . -type f -printf '%p %m %n %T@\n' -o -printf '%p %y %m %l\n' | sort; ` + checksums
)

// change runs a script in a directory, and remembers the result.
func (s *stored) change(mount *harness.Process, dir, script string) {
	s.t.Helper()
	s.sh(mount, dir, script)
	s.trees[dir] = s.sh(mount, dir, describe)
}

func (s *stored) writeTree(mount *harness.Process, dir string) {
	s.t.Helper()
	s.sh(mount, "", "mkdir "+dir)
	s.change(mount, dir, `mkdir -m 750 d empty; head -c 1100K /dev/urandom > d/large; pwd > small; echo odd > '50% of ü'
		truncate -s 300K sparse; ln small d/twin; ln -s d/large link; mkfifo pipe; chmod 600 small; touch -d @1500000000 d/large`)
}

func (s *stored) encode(binary, path string) {
	s.t.Helper()
	var got client.EncodeProgress
	if must.OK(s.t, json.Unmarshal([]byte(s.run(binary, "encode", "-o", "json", path)), &got)); got.EncodedBytes < 1<<20 {
		s.t.Fatalf("encode says %+v", got)
	}
}

func (s *stored) switchTo(binary string, masters, workers []*harness.Process) {
	s.t.Helper()
	for _, p := range slices.Concat(masters, workers) {
		if s.replace(p, binary); slices.Contains(masters, p) {
			s.awaitMember(p)
		}
	}
	s.run(s.now, "status", "--wait", waitTimeout.String())
}

// verify reads all trees from segments, through a mount of each build that has cached nothing.
func (s *stored) verify() {
	s.t.Helper()
	for mount, binary := range map[*harness.Process]string{s.old: s.released, s.new: s.now} {
		s.replace(mount, binary)
		if _, err := s.RunBy(bounded(s.t), binary, "free", "/"); s.Workers()[0].Running() { // else it fails after the others have done it
			must.OK(s.t, err)
		}
		for dir, want := range s.trees {
			if got := s.sh(mount, dir, describe); got != want {
				s.t.Fatalf("%s of %s is\n%swant\n%s", dir, mount.Name, got, want)
			}
		}
	}
}

// usesTheCopy wants this build to know the labels of the release's copy, and to restore by its manifest.
func (s *stored) usesTheCopy() {
	s.t.Helper()
	var job struct {
		Files struct {
			Loaded        int `json:"loaded"`
			AlreadyCached int `json:"already_cached"`
		} `json:"files"`
	}
	s.run(s.now, "copy", "/backup/work", "/scratch/restored")
	s.trees["scratch/restored"] = s.trees["scratch/work"]
	must.OK(s.t, json.Unmarshal([]byte(s.run(s.now, "copy", "-o", "json", "/scratch/work", "/backup/work")), &job))
	if job.Files.Loaded != 0 || job.Files.AlreadyCached != 5 {
		s.t.Errorf("a second run of the copy has done %+v", job.Files)
	}
}

func (s *stored) uploadsWhatIsPending() {
	s.t.Helper()
	pending := s.run(s.now, "pending", "/back")
	for _, name := range []string{"moved", "there", "removed", "replaced", "new", "_SUCCESS"} {
		if !strings.Contains(pending, "/back/d/"+name) {
			s.t.Errorf("%s is not pending:\n%s", name, pending)
		}
	}
	s.proxy.Inject(nil)
	s.run(s.now, "flush", "/back")
	if got, want := s.sh(s.new, "bucket/d", checksums), s.sh(s.new, "back/d", checksums); got != want {
		s.t.Errorf("the bucket has\n%swant\n%s", got, want)
	}
}
