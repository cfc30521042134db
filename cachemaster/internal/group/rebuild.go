package group

import (
	"context"
	"errors"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/damage"
)

// A master that cannot trust its files does what an operator does for a lost disk: it has itself
// removed, empties its directory, and has itself added. So its votes count no more when it forgets
// them, and its files are untouched for as long as the others have no majority.

// addTimeout bounds one call of AddMaster. The next one continues it.
const addTimeout = 30 * time.Second

// ErrLeft says that the group does not count on this damaged master any more. Its directory is to be emptied.
var ErrLeft = errors.New("the damaged master has left the group")

// leave has this master removed, and returns ErrLeft.
func (s *Service) leave(ctx context.Context) error {
	began, told := s.Clock.Now(), false
	for {
		err := s.tryToLeave(ctx)
		if errors.Is(err, ErrLeft) {
			return err
		}
		if err != nil && !told && s.Clock.Now().Sub(began) > bootstrapWarnAfter {
			told = true
			s.Log.WarnContext(ctx, "this master is rebuilt when the others have a majority; if they cannot, recover an undamaged one",
				"command", "millrace masters recover", "error", err)
		}
		if err := await.Sleep(ctx, s.Clock, announceInterval); err != nil {
			return err
		}
	}
}

func (s *Service) tryToLeave(ctx context.Context) error {
	leader, reply, err := s.announceToOwnLeader(ctx)
	if err != nil {
		return err
	}
	report := s.Journal.Last()
	report.Member = report.Member || reply.GetMember()
	if err := s.Journal.Save(report); err != nil {
		return err
	}
	if !reply.GetMember() {
		return ErrLeft
	}
	_, err = ask(ctx, s.Peers, leader, func(ctx context.Context, c api.GroupServiceClient) (*api.RemoveMasterReply, error) {
		return c.RemoveMaster(ctx, &api.RemoveMasterRequest{Id: s.Node.ID()})
	})
	return err
}

// Rejoin has this master added, if it has emptied its directory for a rebuild. One that was no member
// before waits for an operator to begin that.
func (s *Service) Rejoin(ctx context.Context) {
	for report := s.Journal.Last(); report.Stage == damage.Joining && await.Sleep(ctx, s.Clock, announceInterval) == nil; {
		if !report.Member && !s.told.Load().GetMember() {
			continue
		}
		err := s.askToBeAdded(ctx)
		if err == nil {
			err = s.Journal.Save(damage.Report{Cause: report.Cause, Found: report.Found})
		}
		if err == nil {
			s.Log.InfoContext(ctx, "this master was rebuilt from the others")
			return
		}
		s.Log.DebugContext(ctx, "rejoining the group", "error", err)
	}
}

func (s *Service) askToBeAdded(ctx context.Context) error {
	leader, err := s.findLeader(ctx)
	if err != nil {
		return err
	}
	conn, err := s.Peers.Conn(leader.GetAddress())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, addTimeout)
	defer cancel()
	_, err = api.NewGroupServiceClient(conn).AddMaster(ctx, &api.AddMasterRequest{Id: s.Node.ID()})
	return err
}

// ownDamage returns why this master is being rebuilt; "" if it is not.
func (s *Service) ownDamage() string {
	if report := s.Journal.Last(); report.Stage != damage.Healthy {
		return boundedText(report.Cause)
	}
	return ""
}

// DamagedMasters returns why masters are being rebuilt, by ID, as far as the leader has heard.
func (s *Service) DamagedMasters() map[string]string {
	if !s.Raft.Leading() {
		return s.told.Load().GetDamagedMasters()
	}
	return s.announced((*api.AnnounceRequest).GetDamage)
}
