package e2e_test

import (
	"cmp"
	"io"
	"os"
	"path/filepath"
	"strings"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/internal/testenv"
)

func nativeSnapshots(s *site) {
	s.sh(`export MILLRACE_MASTERS=$2; m=$1 d=/snapshots
		refused() { why=$1; shift; if "$@" 2> "$T/why"; then echo "not refused: $*"; exit 1; fi; grep -i -- "$why" "$T/why" || { cat "$T/why"; exit 1; }; }
		look() { (cd "$1"; find . -mindepth 1 -printf '%p %y %m %n %T@ %l\n' | sort; find . -type f -exec cksum {} + | sort); }
		mkdir -p work/a/empty; seq 400000 > work/a/long; echo odd > 'work/50% of ü'; echo log > work/log; echo gone > work/gone
		ln work/a/long work/twin; ln -s a/long work/link; mkfifo work/pipe; chmod 750 work/a; look work > "$T/before"

		test "$($m snapshot create $d/work "$PWD/old/one")" = "$d/old/one: 7 files, 5.1 MiB"
		echo more >> work/log; echo x | dd of=work/twin bs=1 seek=9 conv=notrunc status=none; rm work/gone; chmod 600 work/50*; mkdir work/new
		look old/one | diff "$T/before" -
		test "$($m snapshot diff $d/old/one $d/work | xargs)" = 'A 50% of ü M a/long - gone M log + new/ M twin'
		test -z "$($m snapshot diff $d/old/one $d/old/one)"

		for change in 'touch old/one/new' 'rm old/one/log' 'chmod 0 old/one' 'mv old/one old/two' 'truncate -s 0 old/one/log' \
			"$m rm -r $d/old/one" "$m put $T/before $d/old/one/log" "$m mkdir $d/old/one/dir" "$m clone $d/work $d/old/one/clone"; do
			refused read-only $change
		done
		refused 'exists already' $m snapshot create $d/work $d/old/one
		refused 'only be removed whole' $m snapshot rm $d/old/one/a
		refused 'is no snapshot' $m snapshot rm $d/work
		refused 'needs --every' $m snapshot create $d/work $d/old/two --keep 2
		refused 'cron expression' $m snapshot create $d/work $d/old/two --every often
		refused 'always shared' $m snapshot create $d/work $d/old/two --copy
		$m snapshot create --dry-run $d/work $d/old/two; test ! -e old/two

		$m clone $d/old/one $d/restored; mv work broken; mv restored work; look work | diff "$T/before" -
		echo again >> work/log; test "$(xargs < work/log)" = 'log again'; test "$(cat old/one/log)" = log
		mv old kept; $m snapshot ls $d | grep -E "^$d/kept/one .* share +$d/work +ready$"
		$m snapshot create $d $d/all; test -d all/kept; test ! -e all/kept/one
		exec 3< kept/one/gone; $m snapshot rm $d/kept/one $d/all; test "$(cat <&3)" = gone; test -z "$(ls kept)"
		$m snapshot ls -o json $d | grep '"snapshots": \[\]'; cmp work/twin work/link`, binary, s.up.masters)
}

func nativeSnapshotsByS3(s *site) {
	gateway := &testenv.S3{Endpoint: "http://" + s.up.address("gateway", "s3"), AccessKey: nativeKey, SecretKey: nativeKey, Region: "us-east-1"}
	c, ctx, bucket, key := gateway.Client(), s.t.Context(), new("native"), new("snapshot/f")
	s.put("f", "before")
	s.up.run("snapshot", "create", "/snapshots-by-s3", "/s3/snapshot")
	s.put("f", "afterwards")
	_, put := c.PutObject(ctx, &awss3.PutObjectInput{Bucket: bucket, Key: key, Body: strings.NewReader("put")})
	_, removed := c.DeleteObject(ctx, &awss3.DeleteObjectInput{Bucket: bucket, Key: key})
	_, copied := c.CopyObject(ctx, &awss3.CopyObjectInput{Bucket: bucket, Key: new("snapshot/g"), CopySource: new("native/snapshot/f")})
	for _, err := range []error{put, removed, copied} {
		if err == nil || !strings.Contains(err.Error(), "AccessDenied") {
			s.t.Errorf("a change of a snapshot: %v", err)
		}
	}
	object, err := c.GetObject(ctx, &awss3.GetObjectInput{Bucket: bucket, Key: key})
	s.ok(err)
	defer object.Body.Close()
	got, err := io.ReadAll(object.Body)
	s.ok(cmp.Or(err, sameText("the object", got, "before")))
	s.up.run("snapshot", "rm", "/s3/snapshot")
}

func nativeSnapshotAsDataSet(s *site) {
	python := cmp.Or(os.Getenv("TORCH_PYTHON"), "python3")
	testenv.RequireCommand(s.t, python, "-c", "import torch")
	source, err := filepath.Abs("../../sdk/python/src")
	s.ok(err)
	s.sh(`mkdir train; for i in 0 1 2; do echo $i > train/$i; done
		MILLRACE_MASTERS=$6 "$5" snapshot create /data-set/train /data-set/december; rm train/0; echo new > train/1
		PYTHONPATH=$2 "$1" -B -c "$4" "$3"`, python, source, s.up.address("gateway", "unix"), `
import sys, millrace, millrace.torch
client = millrace.connect(sys.argv[1])
assert list(millrace.torch.FileDataset("/data-set/december", client=client)) == [b"0\n", b"1\n", b"2\n"]
try:
    client.write("/data-set/december/1", b"changed")
except OSError as e:
    assert "snapshot" in str(e), e
else:
    sys.exit("a snapshot was written")
`, binary, s.up.masters)
}
