package tree

import (
	"testing"

	"millrace/api"
	"millrace/internal/errs"
)

// rewritten has the file f, with a pending truncation.
type rewritten struct {
	*fixture

	own *api.Truncation
}

func newRewritten(t *testing.T) *rewritten {
	t.Helper()
	r := &rewritten{fixture: newFixture(t)}
	r.ok(r.write("f", 0, "old bytes"))
	r.own = r.truncate()
	t.Cleanup(func() {
		r.checkInvariants()
		r.require(r.count(truncations) == len(r.present().GetTruncations()) && r.count(kept) == r.count(keptIndex), "rows are left over")
	})
	return r
}

func (r *rewritten) present() Inode { return r.Lookup(r.root, "f") }

func (r *rewritten) step(kind api.TreeWriterStep_Kind) *api.TreeOp {
	return opOf(&api.TreeWriterStep{Kind: kind, Inode: r.present().ID, Truncation: r.own.GetId()})
}

func (r *rewritten) truncate() *api.Truncation {
	op := r.step(api.TreeWriterStep_KIND_TRUNCATE)
	op.Stamp = &api.Stamp{Session: r.ok(opOf(&api.TreeSession{})).GetId(), Number: 1}
	all := r.ok(op).GetInode().GetTruncations()
	return all[len(all)-1]
}

func (r *rewritten) expire() {
	r.ok(&api.TreeOp{Change: &api.TreeOp_EndSession{EndSession: r.own.GetSession()}})
}

func after(x *api.Truncation) func(*api.TreeCommit) {
	return func(c *api.TreeCommit) { c.Truncation = x }
}

func TestTruncationTakesEffectOnce(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*rewritten)
		want      string
	}{
		"alone":  {func(r *rewritten) { r.wantData(r.present(), "old bytes") }, "00"},
		"lapsed": {(*rewritten).expire, "00"},
		"write":  {func(r *rewritten) { r.ok(r.write("f", 2, "11")) }, "0011"},
		"joined": {func(r *rewritten) { r.ok(r.write("f", 2, "11", after(r.truncate()))) }, "0011"},
		"append": {func(r *rewritten) {
			r.ok(r.write("f", 9, "111", func(c *api.TreeCommit) { c.AppendFrom = new(int64(9)) }))
		}, "001"},
		"upload": {func(r *rewritten) { r.ok(r.write("f", 0, "1111", func(c *api.TreeCommit) { c.Cut = new(int64(0)) })) }, "00"},
		"conditional": {func(r *rewritten) {
			r.refused(errs.Busy, r.write("f", 2, "11", func(c *api.TreeCommit) { c.Conditional, c.BaseTag = true, []byte(r.present().Tag()) }))
		}, "00"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRewritten(t)
			c.meanwhile(r)
			r.ok(r.write("f", 0, "00", after(r.own)))
			r.wantData(r.present(), c.want)
			r.require(r.count(truncations) == 0, "it is still pending")
		})
	}
}

func TestLapsedTruncationErasesNothing(t *testing.T) {
	r := newRewritten(t)
	r.expire()
	r.ok(r.write("f", 0, "OLD"))
	r.refused(errs.Unknown, r.write("f", 0, "00", after(r.own)))
	r.own = r.truncate()
	r.ok(r.step(api.TreeWriterStep_KIND_LAPSE))
	r.ok(r.write("f", 4, "B"))
	r.wantData(r.present(), "OLD Bytes")
}

func TestDisplacedVersionIsKept(t *testing.T) {
	for _, closes := range []bool{true, false} {
		r := newRewritten(t)
		old := r.present()
		r.ok(r.write("f", 0, "log", after(r.own), func(c *api.TreeCommit) { c.KeepOld = true }))
		r.now += 2 * int64(KeepFor)
		r.purge(nil)
		if r.wantData(old, "old bytes"); closes {
			r.ok(r.step(api.TreeWriterStep_KIND_FINISH))
		} else {
			r.expire()
			for range 2 {
				r.purge(nil)
				r.wantData(old, "old bytes")
				r.now += int64(KeepFor) * 3 / 4
			}
		}
		r.purge(nil)
		r.wantStale(old)
	}
}

func TestKeptVersionsStayWithinTheQuota(t *testing.T) {
	r := newRewritten(t)
	aside := func() *api.TreeOp {
		op := r.write("f", 0, "a half", after(r.own), func(c *api.TreeCommit) { c.Aside = true })
		op.QuotaBytes = 10
		return op
	}
	r.ok(aside())
	r.refused(errs.NoSpace, aside())
	r.wantData(r.present(), "old bytes")
}
