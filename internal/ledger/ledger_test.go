package ledger

import (
	"bytes"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"millrace/internal/child"
	"millrace/internal/must"
	"millrace/internal/wait"
)

type everything struct {
	Flag   bool
	Number int32
	Text   string
	At, No time.Time
	ID     [3]uint32
	Next   *everything
	List   []uint64
	Names  map[string][]byte
	_      chan int
}

func newFile(t *testing.T) *os.File {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "ledger"))
	must.OK(t, err)
	t.Cleanup(func() { _ = f.Close() })
	return f
}

func read[T any](t *testing.T, f *os.File) []T {
	t.Helper()
	l, err := Open(f)
	must.OK(t, err)
	defer l.Close()
	return slices.Collect(All[T](l))
}

func TestRecordsKeepTheirFields(t *testing.T) {
	f := newFile(t)
	l, want := New(f), everything{true, -7, "\xff\x00", time.Unix(-5, 3), time.Time{}, [3]uint32{1, 0, 3}, &everything{}, []uint64{0, 1 << 63}, map[string][]byte{"a": {1}}, nil}
	defer l.Close()
	Put(l, new(Slot), want)
	Put(l, new(Slot), "of another type")
	if got := read[everything](t, f); !reflect.DeepEqual(got, []everything{want}) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestAgainstAModel(t *testing.T) {
	f, rng := newFile(t), rand.New(rand.NewPCG(1, 2))
	l, want := New(f), map[int]string{}
	defer l.Close()
	var slots [500]Slot
	for n := range 50_000 {
		if i := rng.IntN(len(slots)); rng.IntN(3) == 0 {
			l.Erase(&slots[i])
			delete(want, i)
		} else {
			want[i] = strings.Repeat(strconv.Itoa(n), rng.IntN(1<<rng.IntN(14)))
			Put(l, &slots[i], want[i])
		}
	}
	if got := slices.Sorted(slices.Values(read[string](t, f))); !slices.Equal(got, slices.Sorted(maps.Values(want))) {
		t.Errorf("it has %d records, which are not the %d written", len(got), len(want))
	}
	if used := int(l.end) * unit; used < firstSize || used > 8*firstSize {
		t.Errorf("it takes %d bytes", used)
	}
}

func TestALedgerThatCannotGrowIsRefused(t *testing.T) {
	f := newFile(t)
	l := New(f)
	must.OK(t, f.Close())
	Put(l, new(Slot), make([]byte, firstSize))
	f, err := os.Open(f.Name())
	must.OK(t, err)
	defer f.Close()
	if _, err := Open(f); err == nil {
		t.Error("it lacks a record, and was opened")
	}
}

// A process that is stopped shows what a kill at that instant would leave.
func TestRecordsAreWholeAtEveryInstant(t *testing.T) {
	if os.Getenv("LEDGER_WRITER") != "" {
		for l, s, i := New(os.Stdin), Slot(0), 0; ; i++ {
			if Put(l, &s, bytes.Repeat([]byte{byte(i)}, int(byte(i)))); i == 0 {
				_ = os.Stdout.Close()
			}
		}
	}
	f, cmd := newFile(t), exec.CommandContext(t.Context(), os.Args[0], "-test.run="+t.Name())
	cmd.Env, cmd.Stdin = append(cmd.Environ(), "LEDGER_WRITER=1"), f
	began, err := cmd.StdoutPipe()
	must.OK(t, err)
	p, err := child.Start(cmd)
	must.OK(t, err)
	defer p.Kill()
	_, _ = io.ReadAll(began)
	for range 200 {
		must.OK(t, child.Pause(p.PID()))
		if got := read[[]byte](t, f); len(got) != 1 || bytes.Count(got[0], []byte{byte(len(got[0]))}) != len(got[0]) {
			t.Fatalf("it has %v", got)
		}
		p.Signal(syscall.SIGCONT)
		must.OK(t, wait.For(t.Context(), 100*time.Microsecond))
	}
}
