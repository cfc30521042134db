package integrity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// compareInterval is between two comparisons. One costs a log entry, and reads no records.
	compareInterval = time.Minute
	// askTimeout bounds a call to another master. One that scrubs lasts as long as the connection.
	askTimeout = 2 * checkpointTimeout
)

// Finding is a master that is not known to be right.
type Finding struct {
	Master, Detail string
	// Wrong says that it is damaged, or that its state differs. Else it was not compared.
	Wrong bool
}

// answer is that of one voter.
type answer struct {
	id    string
	reply *api.CheckStateReply
	err   error
}

// Lead compares the masters regularly, until ctx ends.
func (s *Service) Lead(ctx context.Context) {
	for wait.For(ctx, compareInterval) == nil {
		if s.Node.Alone() {
			continue
		}
		findings, err := s.Compare(ctx, false)
		if err != nil {
			s.Log.DebugContext(ctx, "comparing the masters' states", "error", err)
		}
		for _, f := range findings {
			if f.Wrong {
				s.Log.ErrorContext(ctx, "the masters' states differ", "master", f.Master, "detail", f.Detail)
			}
		}
	}
}

// Compare compares the voters' states, and has those rebuilt that are wrong. With scrub each also reads its
// files. This master leads.
func (s *Service) Compare(ctx context.Context, scrub bool) (findings []Finding, err error) {
	select {
	case s.comparing <- struct{}{}:
		defer func() { <-s.comparing }()
	case <-ctx.Done():
		return nil, errs.Wrap(ctx.Err(), "compare the masters", "")
	}
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	checkpoint, err := s.Raft.Apply(ctx, fsm.CheckpointCommand())
	if err != nil {
		return nil, err
	}
	answers, err := s.askVoters(ctx, &api.CheckStateRequest{Index: checkpoint.Index, Scrub: scrub})
	if err != nil {
		return nil, err
	}
	findings, rejected := judge(answers, s.Node.ID(), s.Version)
	for _, f := range rejected {
		if err := s.reject(ctx, f.Master, &api.RejectStateRequest{Index: checkpoint.Index, Cause: f.Detail}); err != nil {
			s.Log.WarnContext(ctx, "a master was not told that its state is wrong", "master", f.Master, "error", err)
		}
	}
	return findings, nil
}

func (s *Service) askVoters(ctx context.Context, r *api.CheckStateRequest) ([]answer, error) {
	if !r.GetScrub() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, askTimeout)
		defer cancel()
	}
	servers, _, err := s.Node.Servers()
	servers = slices.DeleteFunc(slices.Clone(servers), func(v raft.Server) bool { return v.Suffrage != raft.Voter })
	answers := make([]answer, len(servers))
	var wg sync.WaitGroup
	for i, v := range servers {
		wg.Go(func() {
			reply, err := s.check(ctx, string(v.ID), r)
			answers[i] = answer{id: string(v.ID), reply: reply, err: err}
		})
	}
	wg.Wait()
	return answers, err
}

func (s *Service) check(ctx context.Context, id string, r *api.CheckStateRequest) (*api.CheckStateReply, error) {
	if id == s.Node.ID() {
		return s.CheckState(ctx, r)
	}
	master, err := s.clientOf(id)
	if err != nil {
		return nil, err
	}
	return master.CheckState(ctx, r)
}

func (s *Service) reject(ctx context.Context, id string, r *api.RejectStateRequest) error {
	if id == s.Node.ID() {
		_, err := s.RejectState(ctx, r)
		return err
	}
	master, err := s.clientOf(id)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	_, err = master.RejectState(ctx, r)
	return err
}

func (s *Service) clientOf(id string) (api.IntegrityServiceClient, error) {
	address := s.Raft.State().Masters[id].GRPC
	if address == "" {
		return nil, errors.New("it has never been heard of")
	}
	conn, err := s.Dial(address)
	return api.NewIntegrityServiceClient(conn), err
}

// judge returns the findings of a comparison, and those of them whose masters are to be rebuilt from the others.
func judge(answers []answer, leader, version string) (findings, rejected []Finding) {
	compared, findings := sortOut(answers, version)
	votes := map[uint64]int{}
	var right uint64
	for _, a := range compared {
		if votes[a.reply.GetHash()]++; a.id == leader {
			right = a.reply.GetHash()
		}
	}
	majority := false
	for hash, n := range votes {
		if n > len(answers)/2 {
			right, majority = hash, true
		}
	}
	// A version may write fields that an earlier one ignores, so all states can differ after an upgrade.
	if !majority && len(compared) < len(answers) {
		return findings, nil
	}
	for _, a := range compared {
		if a.reply.GetHash() == right {
			continue
		}
		f := Finding{Master: a.id, Wrong: true, Detail: fmt.Sprintf("its state differs from that of %d of the %d masters", votes[right], len(answers))}
		if findings = append(findings, f); majority || len(answers) > 2 && len(rejected) == 0 {
			rejected = append(rejected, f)
		}
	}
	return findings, rejected
}

// sortOut returns the answers whose hashes can be compared, and a finding for each other one.
func sortOut(answers []answer, version string) (compared []answer, findings []Finding) {
	for _, a := range answers {
		switch {
		case a.err != nil:
			findings = append(findings, Finding{Master: a.id, Detail: "its state was not compared: " + a.err.Error()})
		case a.reply.GetDamage() != "": // it sees to that itself
			findings = append(findings, Finding{Master: a.id, Detail: a.reply.GetDamage(), Wrong: true})
		case a.reply.GetVersion() != version:
			findings = append(findings, Finding{Master: a.id, Detail: "its state was not compared: it runs another version"})
		default:
			compared = append(compared, a)
		}
	}
	return compared, findings
}
