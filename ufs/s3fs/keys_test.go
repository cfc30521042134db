package s3fs

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
)

// fakeOrigin gives keys as a test likes. Its fields are set between waits.
type fakeOrigin struct {
	file   string // which keys the files name; what is there to read, for readErr nil
	err    error  // of reading the files
	askErr error
	delay  time.Duration // how long the answer takes
	life   time.Duration // of the keys; 0: they do not end
	serial bool          // other keys at each answer
	reads  int
	asks   atomic.Int32
}

// Retrieve answers after the delay, whatever happens to ctx, as the SDK's cache does.
func (f *fakeOrigin) Retrieve(context.Context) (aws.Credentials, error) {
	asks := f.asks.Add(1)
	id := f.file
	if f.serial {
		id += strconv.Itoa(int(asks))
	}
	time.Sleep(f.delay)
	return aws.Credentials{AccessKeyID: id, CanExpire: f.life > 0, Expires: time.Now().Add(f.life)}, f.askErr
}

func (f *fakeOrigin) read(context.Context) (origin, error) {
	f.reads++
	return origin{provider: f, profile: config.SharedConfig{Profile: f.file}}, f.err
}

// testKeys runs a test on keys of a fake origin and a fake clock.
func testKeys(t *testing.T, f *fakeOrigin, test func(t *testing.T, k *keys)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		k := newKeys(t.Context(), f.read)
		defer k.close()
		test(t, k)
	})
}

// wantKeys takes keys and sees whose they are; "" wants an error.
func wantKeys(t *testing.T, k *keys, want string) *heldKeys {
	t.Helper()
	held, err := k.take(t.Context())
	switch {
	case want == "" && err == nil:
		t.Errorf("keys %s, want an error", held.AccessKeyID)
	case want != "" && err != nil:
		t.Errorf("%v, want keys %s", err, want)
	case want != "" && held.AccessKeyID != want:
		t.Errorf("keys %s, want %s", held.AccessKeyID, want)
	}
	return held
}

func TestChangedFilesHoldWithinAMinute(t *testing.T) {
	f := &fakeOrigin{file: "A"}
	testKeys(t, f, func(t *testing.T, k *keys) {
		t.Helper()
		wantKeys(t, k, "A")
		f.file = "B"
		for range 30 { // with a request each second
			time.Sleep(time.Second)
			if _, err := k.take(t.Context()); err != nil {
				t.Error(err)
			}
			synctest.Wait()
		}
		wantKeys(t, k, "B")
		f.file = "C"
		time.Sleep(time.Hour) // with none
		wantKeys(t, k, "C")
		if n := f.asks.Load(); n != 3 {
			t.Errorf("asked %d times for keys of 3 files", n)
		}
	})
}

// TestKeysThatWorkStay has files that are half written, and origins that fail.
func TestKeysThatWorkStay(t *testing.T) {
	f := &fakeOrigin{file: "A"}
	testKeys(t, f, func(t *testing.T, k *keys) {
		t.Helper()
		wantKeys(t, k, "A").accept()
		f.file, f.err = "", errors.New("no section")
		time.Sleep(time.Hour)
		wantKeys(t, k, "A")
		f.file, f.err, f.askErr = "B", nil, errors.New("no such role")
		time.Sleep(time.Hour)
		wantKeys(t, k, "A")
		f.askErr = nil
		time.Sleep(time.Minute)
		wantKeys(t, k, "B")

		// The secret of C is cut off: it is refused, and B holds again.
		f.file = "C"
		k.current().accept()
		time.Sleep(time.Minute)
		cut := wantKeys(t, k, "C")
		if !k.replaced(t.Context(), cut, true) {
			t.Error("nothing is in the place of refused keys")
		}
		wantKeys(t, k, "B")
		time.Sleep(time.Hour)
		wantKeys(t, k, "B")
		f.file = "D"
		time.Sleep(time.Minute)
		wantKeys(t, k, "D")
	})
}

// TestSlowOrigin has a program that takes a minute to say temporary keys.
func TestSlowOrigin(t *testing.T) {
	f := &fakeOrigin{file: "A", delay: time.Minute, life: time.Hour, serial: true}
	testKeys(t, f, func(t *testing.T, k *keys) {
		t.Helper()
		hasty, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := k.take(hasty); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		wantKeys(t, k, "A1") // and the program was not ended with who asked first
		for began := time.Now(); time.Since(began) < 10*time.Hour; time.Sleep(10 * time.Second) {
			before := time.Now()
			held, err := k.take(t.Context())
			if err != nil || !held.usable(time.Now()) || time.Since(before) != 0 {
				t.Fatalf("after %v: %v, %v, waited %v", time.Since(began), held, err, time.Since(before))
			}
		}
		// Who is refused, perhaps for another reason, does not wait for it either.
		time.Sleep(time.Until(k.current().Expires) - renewAhead + time.Second)
		held := wantKeys(t, k, k.current().AccessKeyID)
		began := time.Now()
		if k.replaced(t.Context(), held, false) || time.Since(began) > refreshWait {
			t.Errorf("waited %v for keys that may be good", time.Since(began))
		}
		if n := f.asks.Load(); n > 13 {
			t.Errorf("asked %d times in 10 hours for keys that last one", n)
		}
	})
}

// TestRefusalsAreBounded has a thousand requests that are refused for keys that do
// not change.
func TestRefusalsAreBounded(t *testing.T) {
	f := &fakeOrigin{file: "A"}
	testKeys(t, f, func(t *testing.T, k *keys) {
		t.Helper()
		held := wantKeys(t, k, "A")
		began := time.Now()
		var group sync.WaitGroup
		for range 1000 {
			group.Go(func() {
				if k.replaced(t.Context(), held, true) {
					t.Error("keys were replaced by themselves")
				}
			})
		}
		group.Wait()
		if d := time.Since(began); f.reads != 2 || f.asks.Load() > 2 || d > 2*refusalPause {
			t.Errorf("read %d times, asked %d times, waited %v", f.reads, f.asks.Load(), d)
		}
		// What may mean something else does not wait.
		began = time.Now()
		if k.replaced(t.Context(), held, false) || time.Since(began) != 0 {
			t.Errorf("waited %v", time.Since(began))
		}
		// The keys of a program change without a file.
		f.serial = true
		time.Sleep(keysAge)
		if !k.replaced(t.Context(), held, true) {
			t.Error("the program was not asked again")
		}
	})
}

func TestClosedKeys(t *testing.T) {
	f := &fakeOrigin{file: "A"}
	testKeys(t, f, func(t *testing.T, k *keys) {
		t.Helper()
		k.close()
		wantKeys(t, k, "")
		if f.reads != 0 {
			t.Errorf("%d looks after the end", f.reads)
		}
	})
}

// TestFailingOrigin has a program that says nothing, and many who ask.
func TestFailingOrigin(t *testing.T) {
	f := &fakeOrigin{file: "A", askErr: errors.New("logged out")}
	testKeys(t, f, func(t *testing.T, k *keys) {
		t.Helper()
		for range 1000 {
			wantKeys(t, k, "")
			time.Sleep(10 * time.Millisecond)
		}
		if n := f.asks.Load(); n > 11 {
			t.Errorf("asked %d times in 10 s", n)
		}
		f.askErr = nil
		time.Sleep(refusalPause)
		wantKeys(t, k, "A")
	})
}

// TestSlowFailingOrigin has a program that takes longer to fail than the pause is.
func TestSlowFailingOrigin(t *testing.T) {
	f := &fakeOrigin{file: "A", delay: 2 * refusalPause, askErr: errors.New("logged out")}
	testKeys(t, f, func(t *testing.T, k *keys) {
		t.Helper()
		for began := time.Now(); time.Since(began) < 60*refusalPause; time.Sleep(10 * time.Millisecond) {
			wantKeys(t, k, "")
		}
		if n := f.asks.Load(); n > 20 {
			t.Errorf("asked %d times in 60 pauses: there was none between them", n)
		}
	})
}
