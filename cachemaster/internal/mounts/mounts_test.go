package mounts

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/memufs"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/ufs"
)

// FuzzParseMount: an under-store mount that is taken has a clean path, a
// block size that divides into pages, and a known freshness.
func FuzzParseMount(f *testing.F) {
	f.Add("/", ufs.OptionBlockSize, "64MiB", ufs.OptionTTL, "30s")
	f.Add("/a/../b", ufs.OptionFreshness, "never", "region", "x")
	f.Add("/x", ufs.OptionBlockSize, "1", ufs.OptionTTL, "-5s")
	f.Add("/x", ufs.OptionBlockSize, "F", "", "")
	f.Add("/x", ufs.OptionTTL, " ", "", "")
	f.Add("/x", ufs.OptionTTL, "0", "", "")
	f.Add("/x", ufs.OptionFreshness, "sometimes", "", "")
	f.Add("/x/..y", ufs.OptionFreshness, "never", "", "")
	f.Fuzz(func(t *testing.T, path, k1, v1, k2, v2 string) {
		m, err := parseMount(Config{BlockSize: size.Bytes(block.DefaultBlockSize), FreshnessTTL: time.Minute}, "add under-store", path, "s3://bucket", map[string]string{k1: v1, k2: v2})
		if err != nil {
			return
		}
		if namespace.CheckPath(string(m.Path)) != nil || m.TTLMillis < 1 {
			t.Errorf("%+v", m)
		}
		if err := (block.Geometry{BlockSize: m.BlockSize}).Validate(); err != nil {
			t.Errorf("%+v: %v", m, err)
		}
		switch m.Freshness {
		case fsm.FreshTTL, fsm.FreshNever, fsm.FreshAlways:
		default:
			t.Errorf("%+v", m)
		}
	})
}

// slowKeys is an under-store that can be asked after a minute.
type slowKeys struct{ *memufs.Store }

func (slowKeys) Ready(context.Context) error {
	time.Sleep(time.Minute)
	return nil
}

// TestProbeBeginsWithTheKeys: the time that an under-store has to answer does not
// begin before it can be asked.
func TestProbeBeginsWithTheKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, at := memufs.New(nil), &fsm.AddUFS{URI: "mem://a"}
		service := &Service{cfg: Config{ProbeTimeout: size.Duration(time.Second)}}
		if err := service.checkReachable(t.Context(), slowKeys{s}, at); err != nil {
			t.Error(err)
		}
		s.WaitFor(make(chan struct{}))
		began := time.Now()
		err := service.checkReachable(t.Context(), slowKeys{s}, at)
		if d := time.Since(began); !errors.Is(err, errs.Timeout) || d != time.Minute+time.Second {
			t.Errorf("%v after %v", err, d)
		}
	})
}
