package tier

import (
	"fmt"
	"testing"

	"millrace/block"
	"millrace/internal/must"
)

// fillSpread caches four blocks of 1 MiB of a large file: the first as its owner, the others as replicas.
func fillSpread(t *testing.T, s *Store) File {
	t.Helper()
	f := testFileBlocks("spread", "1", wholeLimit+mib, mib)
	replica := f
	replica.Replica, replica.Optional, replica.Piecewise = true, true, true
	must.OK(t, fillRange(s, replica, block.Extent{Offset: mib, Length: 3 * mib}))
	must.OK(t, fillRange(s, f, block.Extent{Length: mib}))
	if _, owned := s.Usage(1, f.Path); owned != mib || s.Stats().CachedBytes != 4*mib {
		t.Fatalf("%d of %d bytes are owned", owned, s.Stats().CachedBytes)
	}
	return f
}

func TestReplicaBlocksGoBeforeOwnedOnes(t *testing.T) {
	s := openStore(t, t.TempDir(), 16*mib, withFS(quick()))
	f := fillSpread(t, s)
	for i := 0; s.Stats().EvictedBytes < 3*mib; i++ {
		fill(t, s, testFile(fmt.Sprint(i), "1", mib/2))
		checkLedger(t, s)
	}
	if blocks, _ := s.Cached(f.ID); len(blocks) != 1 || blocks[0].Index != 0 || s.Status()[0].Replicas != 0 {
		t.Errorf("left are %+v, and %d bytes of replicas", blocks, s.Status()[0].Replicas)
	}
}

func TestReplicaBlocksStayBehindInAMove(t *testing.T) {
	reported := map[uint32]int64{}
	s := openTiers(t, t.TempDir(), []spec{{"mem", Memory, 16 * mib}, {"ssd", SSD, 16 * mib}}, func(o *Options, _ *Config) {
		o.OnChange = func(b BlockState) { reported[b.Index] = b.CachedBytes }
	})
	f := fillSpread(t, s)
	must.OK(t, s.MoveTo(t.Context(), f.ID, Memory, nil))
	mustRead(t, s, f, 4)
	checkLedger(t, s)
	if reported[0] != mib || reported[1]+reported[2]+reported[3] != 0 {
		t.Errorf("reported: %v", reported)
	}
}
