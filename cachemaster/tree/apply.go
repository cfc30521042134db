package tree

import (
	"errors"
	"time"

	"millrace/api"
	"millrace/internal/errs"
)

const (
	// requestPeriod is for how long the outcome of a change without a session is kept at least.
	requestPeriod = 5 * time.Minute
	// maxID bounds idempotency keys and the IDs of workers, in bytes. They become parts of keys,
	// and a key that the file refuses would stop every master.
	maxID = 1024
)

// change is an operation that is being applied.
type change struct {
	*Tx

	op     *api.TreeOp
	now    int64
	volume *api.TreeVolume // nil for an operation on none
	result *api.TreeResult

	savepoint uint64 // the content that a commit takes saved bytes from
	taken     int    // of its extents
}

// Apply applies an operation. Whether the result counts is for Err to say.
func (t *Tx) Apply(op *api.TreeOp) *api.TreeResult {
	outcomeKey, result := t.earlierOutcome(op)
	if result != nil {
		return result
	}
	t.changedNs = op.GetTimeNs()
	c := &change{Tx: t, op: op, now: op.GetTimeNs(), result: &api.TreeResult{}}
	if err := t.atomically(c.apply); err != nil {
		if errors.Is(err, errOutdated) {
			return &api.TreeResult{Outdated: true}
		}
		rewrite := c.result.GetRewrite()
		c.result = failed(err)
		c.result.Rewrite = rewrite
	}
	if ended := op.GetEndSession(); outcomeKey != "" && (ended == 0 || ended != op.GetStamp().GetSession()) {
		t.save(outcomeKey, c.result)
	}
	return c.result
}

func failed(err error) *api.TreeResult {
	return &api.TreeResult{Kind: uint32(errs.KindOf(err)), Failure: []byte(err.Error())}
}

// earlierOutcome returns the result of an operation that must not be applied now, or else the
// key under which its outcome is to be kept, if any.
func (t *Tx) earlierOutcome(op *api.TreeOp) (outcomeKey string, _ *api.TreeResult) {
	if op.GetStamp() != nil {
		return t.stampOutcome(op)
	}
	if len(op.GetRequest()) == 0 {
		return "", nil
	}
	if len(op.GetRequest()) > maxID {
		return "", failed(errs.Errorf(errs.Invalid, "an idempotency key may have up to %d bytes", maxID))
	}
	return key(requests, periodOf(op.GetTimeNs())) + string(op.GetRequest()), t.Answered(op.GetRequest(), op.GetTimeNs())
}

func periodOf(ns int64) uint64 { return uint64(max(ns/int64(requestPeriod), 1)) }

// Answered returns the outcome of the change with an idempotency key; nil if none is known. The
// next period counts too, since the last leader's clock may have been ahead.
func (t *Tx) Answered(request []byte, nowNs int64) *api.TreeResult {
	for period := periodOf(nowNs) - 1; period <= periodOf(nowNs)+1; period++ {
		if result := load[api.TreeResult](t, key(requests, period)+string(request)); result != nil {
			return result
		}
	}
	return nil
}

func (c *change) apply() error {
	if result := c.Committed(c.op); result != nil {
		c.result = result
		return nil
	}
	if fence := c.op.GetFence(); fence != 0 && c.Session(fence) == nil {
		return errFenced
	}
	switch op := c.op.GetChange().(type) {
	case *api.TreeOp_OpenSession:
		return c.openSession(op.OpenSession)
	case *api.TreeOp_EndSession:
		c.endSession(op.EndSession)
		return nil
	case *api.TreeOp_ExpireSession:
		c.expireSession(op.ExpireSession)
		return nil
	case *api.TreeOp_Segments:
		return c.changeSegments(op.Segments)
	case *api.TreeOp_DraftStep:
		return c.stepDraft(op.DraftStep)
	case *api.TreeOp_Purge:
		c.purge(op.Purge)
		return nil
	case *api.TreeOp_Replicas:
		return c.changeReplicas(op.Replicas)
	case *api.TreeOp_Encode:
		return c.encode(op.Encode)
	case *api.TreeOp_Backup:
		c.noteBackup()
		return nil
	case *api.TreeOp_Bury:
		return c.buryUnreferenced(op.Bury)
	case *api.TreeOp_Lock:
		return c.setLock(op.Lock)
	case *api.TreeOp_MoveLocks:
		c.moveLocks(op.MoveLocks)
		return nil
	case nil:
		c.check(errors.New("an operation is unknown to this release"))
		return c.err
	default:
		return c.changeVolume()
	}
}

func (c *change) changeVolume() error {
	if c.volume = c.Volume(c.op.GetVolume()); c.volume == nil || c.volume.GetUnbound() && c.op.GetKeySteps() == nil {
		return errUnbound
	}
	bytes, count := c.volume.GetBytes(), c.volume.GetInodes()
	c.startRounds()
	if err := c.adoptAll(); err != nil {
		return err
	}
	if err := c.applyToVolume(); err != nil {
		return err
	}
	if err := c.account(bytes, count); err != nil || !c.volume.GetUnbound() || c.HasKeys(c.op.GetVolume(), "") {
		return err
	}
	return c.RemoveVolume(c.op.GetVolume())
}

func (c *change) applyToVolume() error {
	switch op := c.op; {
	case op.GetMake() != nil:
		return c.answer(c.make(op.GetMake()))
	case op.GetLink() != nil:
		return c.answer(c.link(op.GetLink()))
	case op.GetUnlink() != nil:
		return c.answer(c.unlink(op.GetUnlink()))
	case op.GetRename() != nil:
		return c.answer(c.rename(op.GetRename()))
	case op.GetSetAttr() != nil:
		return c.answer(c.setAttr(op.GetSetAttr()))
	case op.GetWriterStep() != nil:
		return c.answer(c.stepWriter(op.GetWriterStep()))
	case op.GetRange() != nil:
		return c.answer(c.changeRange(op.GetRange()))
	case op.GetSnapshot() != nil:
		return c.stepSnapshot(op.GetSnapshot())
	case op.GetKeySteps() != nil:
		c.volume.Suspended = c.volume.GetSuspended() && !op.GetKeySteps().GetResume()
		if c.stepAll(op.GetKeySteps().GetSteps()); op.GetKeySteps().GetNextRound() {
			c.nextRound()
		}
		return nil
	default:
		return c.commitDraft(op.GetCommit())
	}
}

// answer makes an inode the result.
func (c *change) answer(n Inode, err error) error {
	c.result.Id, c.result.Inode = n.ID, n.TreeInode
	return err
}
