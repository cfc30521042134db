package hadoop_test

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/sync/errgroup"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/hadoop"
	"millrace/test/harness"
)

// TestPut is the gate's run of the real client, which makes directories, writes, and renames.
func TestPut(t *testing.T) {
	t.Parallel()
	j, s := newJava(t, hadoop.Shell, nil), newNativeSite(t, nil)
	files := map[string][]byte{"a b+%/ü.bin": random(3<<20 + 1), "empty": nil}
	j.fs(t, "-put", localTree(t, files), s.uri()+"/tree")
	s.wantTree(t, "/tree", files)
}

// These jars fail on any answer that has a Content-Type.
func TestShadedClient(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	j, s := newJava(t, hadoop.Shaded, nil), newNativeSite(t, nil)
	j.fs(t, "-put", localTree(t, map[string][]byte{"f": []byte("bytes")}), s.uri()+"/tree")
	wantText(t, j.fs(t, "-cat", s.uri()+"/tree/*"), "bytes")
}

func TestShell(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	s := newNativeSite(t, nil)
	j := newJava(t, hadoop.Shell, map[string]string{"fs.defaultFS": s.uri(), "fs.trash.interval": "60"})
	local := localTree(t, map[string][]byte{"f": []byte("0123456789")})
	for _, step := range [][2]string{
		{"-put -p " + local + " /d"},
		{"-appendToFile " + local + "/f /d/f"},
		{"-truncate 12 /d/f"},
		{"-setfattr -n user.k -v value /d/f"},
		{"-cp -ptopx /d/f /d/g"},
		{"-getfattr -d /d/g", `user.k="value"`},
		{"-touchz /d/h"},
		{"-concat /d/f /d/g /d/h"},
		{"-cat /d/f", "012345678901012345678901"},
		{"-ls -R /", "-rw-------   1 root root         24"},
		{"-count -q /d", "1            1                 24 /d"},
		{"-df /", s.uri()},
		{"-rm -r /d"},
		{"-cat /.Trash/root/Current/d/f", "0123"},
		{"-expunge -immediate"},
		{"-du -s /", "0  0  /"},
	} {
		wantText(t, j.fs(t, strings.Fields(step[0])...), step[1])
	}
	if _, err := j.Run(bounded(t), hadoop.FsShell, "-cat", "/none"); err == nil || !strings.Contains(err.Error(), "No such file or directory") {
		t.Errorf("cat of nothing: %v", err)
	}
}

// The worker is paused for longer than the client waits for a silent server.
func TestSlowOperationsOutlastTheReadTimeout(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	const timeout = 20 * time.Second
	s := newSite(t, func(cfg *harness.Config) { cfg.Env = append(cfg.Env, testmode.DefaultTimers()...) })
	s.run(t, "ufs", "add", "/", "file://"+localTree(t, map[string][]byte{"f": random(1000)}))
	j := newJava(t, hadoop.Shell, map[string]string{"dfs.webhdfs.socket.read-timeout": timeout.String()})
	must.OK(t, s.Workers()[0].Pause())
	var shell errgroup.Group
	shell.Go(func() error {
		_, err := j.Run(t.Context(), hadoop.FsShell, "-checksum", s.uri()+"/f")
		return err
	})
	must.Eventually(t, "the client asks for the checksum", func() bool {
		metrics, _ := s.gateways[0].Get(t.Context(), "/metrics")
		return strings.Contains(metrics, "GETFILECHECKSUM")
	})
	time.Sleep(timeout + 3*time.Second)
	must.OK(t, errors.Join(s.Workers()[0].Resume(), shell.Wait()))
}

// DistCp compares our checksums with those of HDFS, also of a file of three blocks.
func TestDistCp(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	const distCp = "org.apache.hadoop.tools.DistCp"
	h, s, j := testenv.StartHDFS(t, 1), newNativeSite(t, nil), newJava(t, hadoop.Tools, nil)
	files := map[string][]byte{"large": random(257 << 20), "sub/small": random(513), "sub/empty": nil}
	j.fs(t, "-put", localTree(t, files), h.URL+"/tree")
	update := func() {
		t.Helper()
		_, err := j.Run(t.Context(), distCp, "-update", h.URL+"/tree", s.uri()+"/tree")
		must.OK(t, err)
		s.wantTree(t, "/tree", files)
	}
	update()
	args := []string{"-checksum"}
	for name := range files {
		args = append(args, h.URL+"/tree/"+name, s.uri()+"/tree/"+name)
	}
	sums := strings.Fields(j.fs(t, args...))
	if len(sums) != 6*len(files) {
		t.Fatalf("the checksums are %v", sums)
	}
	for f := range slices.Chunk(sums, 6) {
		if f[1] != f[4] || f[2] != f[5] {
			t.Errorf("the checksums are %v", f)
		}
	}
	s.play(t, "PUT /tree/sub/small?op=CREATE&overwrite=true < "+strings.Repeat("x", 513)+"\nPUT /tree/sub/small?op=SETTIMES&modificationtime=1")
	update()
	_, err := j.Run(t.Context(), distCp, s.uri()+"/tree/sub", h.URL+"/back")
	must.OK(t, err)
	if got := j.fs(t, "-cat", h.URL+"/back/small"); got != string(files["sub/small"]) {
		t.Errorf("the copy back has %d other bytes", len(got))
	}
}

// runContracts returns the reasons of the failures, by the tests' names. They expect what they do of HDFS.
func runContracts(t *testing.T, uri string) map[string]string {
	t.Helper()
	properties := map[string]string{"fs.defaultFS": uri, "dfs.replication": "1", "fs.contract.test.random-seek-count": "100"}
	for option := range strings.FieldsSeq(`test.root-tests-enabled is-case-sensitive rejects-seek-past-eof rename-returns-false-if-dest-exists
		rename-returns-false-if-source-missing supports-append supports-atomic-directory-delete supports-atomic-rename supports-block-locality
		supports-concat supports-getfilestatus supports-seek supports-settimes supports-strict-exceptions supports-unix-permissions`) {
		properties["fs.contract."+option] = "true"
	}
	j := newJava(t, hadoop.Tools, properties)
	must.OK(t, j.Compile(t.Context(), "Contracts"))
	out, err := j.Run(t.Context(), "Contracts")
	must.OK(t, err)
	failures := table(out)
	if ran, _ := strconv.Atoi(failures["ran"]); ran < 150 {
		t.Fatalf("too few have run:\n%s", out)
	}
	t.Logf("%s:\n%s", uri, out)
	delete(failures, "ran")
	return failures
}

// table parses lines of a name, a tab and a text.
func table(text string) map[string]string {
	all := make(map[string]string)
	for line := range strings.Lines(text) {
		if name, why, ok := strings.Cut(strings.TrimSpace(line), "\t"); ok && name[0] != '#' {
			all[name] = why
		}
	}
	return all
}

// failuresOfHDFS is how many contract tests the pinned HDFS fails over WebHDFS. No change of
// Millrace alters it; measure it again with the flag when the jars change.
const failuresOfHDFS = 10

var againstHDFS = flag.Bool("against-hdfs", false, "run the contract tests on a real HDFS too")

func TestContracts(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	text, err := os.ReadFile("testdata/contract-failures.txt")
	must.OK(t, err)
	known, ours := table(string(text)), runContracts(t, newNativeSite(t, nil).uri())
	if got, want := slices.Sorted(maps.Keys(ours)), slices.Sorted(maps.Keys(known)); !slices.Equal(got, want) {
		t.Errorf("these fail: %v\nthe list has: %v", got, want)
	}
	theirs := failuresOfHDFS
	if *againstHDFS {
		theirs = len(runContracts(t, testenv.StartHDFS(t, 1).WebURI()))
	}
	if len(ours) > theirs {
		t.Errorf("%d fail, and with HDFS %d", len(ours), theirs)
	}
}

func TestSparkWritesATable(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	s, b := newBucketSite(t)
	s.run(t, "mkdir", "/back/events")
	j := newJava(t, hadoop.Spark, nil)
	j.Options = append(j.Options, "-Dspark.eventLog.enabled=true", "-Dspark.eventLog.dir="+s.uri()+"/back/events")
	spark, err := j.StartSpark(t.Context())
	must.OK(t, err)
	defer func() {
		must.OK(t, spark.Close())
		var logs struct{ ContentSummary struct{ Length int } }
		if s.decode(t, "GET /back/events?op=GETCONTENTSUMMARY", &logs); logs.ContentSummary.Length == 0 {
			t.Error("the event log is empty")
		}
	}()
	sql := func(format string, args ...any) string {
		t.Helper()
		rows, err := spark.SQL(fmt.Sprintf(format, args...))
		must.OK(t, err)
		return rows
	}
	sql("CREATE TABLE t USING parquet PARTITIONED BY (day) LOCATION '%s/back/table' AS SELECT id, id %% 3 AS day FROM range(0, 300000, 1, 4)", s.uri())
	s.run(t, "flush", "/back")
	listed, err := b.S3.Client().ListObjectsV2(t.Context(), &s3.ListObjectsV2Input{Bucket: &b.Name, Prefix: new("back/table/")})
	must.OK(t, err)
	var keys string
	for _, o := range listed.Contents {
		keys += *o.Key + "\n"
	}
	if strings.Count(keys, ".parquet\n") != 12 || !strings.Contains(keys, "/_SUCCESS\n") || strings.Contains(keys, "_temporary") {
		t.Errorf("the bucket has:\n%s", keys)
	}
	s.run(t, "ufs", "add", "/bucket", b.URI("")) // which knows only the objects
	for _, table := range []string{"/back/table", "/bucket/back/table"} {
		const want = "[0,14999850000][1,14999950000][2,15000050000]"
		if got := sql("SELECT day, sum(id) FROM parquet.`%s` GROUP BY day ORDER BY day", s.uri()+table); got != want {
			t.Errorf("%s gives %s", table, got)
		}
	}
}

func TestPythonClients(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	python, s := testenv.Python(t), newNativeSite(t, nil)
	for _, script := range []string{"fsspec_client.py", "hdfs_client.py"} {
		if out, err := exec.CommandContext(bounded(t), python, script, s.address()).CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", script, err, out)
		}
	}
}
