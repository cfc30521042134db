package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// Ten times a worker's disk passes through it: as many files, and as one.
func TestDisksAreABuffer(t *testing.T) {
	t.Parallel()
	testmode.Long(t)
	testenv.Require(t, testenv.Mounts)
	for _, workers := range []int{1, 3} {
		t.Run(fmt.Sprint(workers, " workers"), func(t *testing.T) {
			t.Parallel()
			const diskSize, pieceSize = 256 << 20, 8 << 20
			r := prepareNative(t, 1, workers, nil).replicated()
			u := r.overBucket(t, fmt.Sprint(workers))
			for _, p := range u.Workers() {
				r.ownDisk(t, p, diskSize)
			}
			u.put(t, "huge", []byte("old"))
			m, pieces := u.mountOn(t, 0), 10*diskSize/pieceSize/workers
			piece := func(i int) []byte { return content(fmt.Sprint(i), pieceSize) }
			for i := range pieces {
				putFile(t, in(m, fmt.Sprint("back/", i)), piece(i))
			}

			f := openFile(t, in(m, "back/huge"), os.O_WRONLY|os.O_TRUNC)
			for i := range pieces {
				must.OK(t, second(f.Write(piece(max(i, 1)))))
			}
			must.OK(t, second(f.WriteAt(piece(0), 0))) // a header
			if got := u.get(t, "huge"); string(got) != "old" {
				t.Errorf("before the close, the bucket has %d bytes", len(got))
			}
			must.OK(t, f.Close())
			f = openFile(t, in(m, "back/huge"), os.O_WRONLY|os.O_APPEND)
			must.OK(t, errors.Join(second(f.WriteString("end")), f.Close()))

			must.OK(t, u.cl.Flush(t.Context(), "/back", client.FlushOptions{}))
			huge, err := u.bucket.S3.Client().GetObject(t.Context(), &s3.GetObjectInput{Bucket: &u.bucket.Name, Key: new("huge")})
			must.OK(t, err)
			defer huge.Body.Close()
			for i, got := 0, make([]byte, pieceSize); i < pieces; i++ {
				if must.OK(t, second(io.ReadFull(huge.Body, got))); !bytes.Equal(got, piece(i)) || !bytes.Equal(u.get(t, fmt.Sprint(i)), got) {
					t.Fatalf("piece %d differs", i)
				}
			}
			if rest, err := io.ReadAll(huge.Body); string(rest) != "end" {
				t.Errorf("it ends with %.20q, %v", rest, err)
			}
			if listed, err := os.ReadDir(in(m, "back")); len(listed) != pieces+1 {
				t.Errorf("%d names are left, want %d: %v", len(listed), pieces+1, err)
			}
			u.run(t, "fsck")
		})
	}
}
