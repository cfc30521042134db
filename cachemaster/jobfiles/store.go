package jobfiles

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"

	"millrace/internal/errs"
)

// Peer is the Dir of another master.
type Peer interface {
	Read(ctx context.Context, name string) ([]byte, error)
	Write(ctx context.Context, name string, packed []byte) error
}

// Group returns the other masters that have a vote.
type Group func() ([]Peer, error)

// Store is the files as all masters have them together. It is safe for concurrent use.
type Store struct {
	Dir   Dir
	Group Group
}

// Alone returns the files of a master that has nobody to ask.
func Alone(dir Dir) *Store {
	return &Store{Dir: dir, Group: func() ([]Peer, error) { return nil, nil }}
}

func hash(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:16])
}

// answer is what one peer said.
type answer struct {
	packed []byte
	err    error
}

// askAll asks all peers at once, and passes their answers to enough until that is true.
func askAll(ctx context.Context, peers []Peer, ask func(context.Context, Peer) answer, enough func(answer) bool) bool {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer, len(peers))
	for _, p := range peers {
		wg.Go(func() { answers <- ask(ctx, p) })
	}
	for range peers {
		if enough(<-answers) {
			return true
		}
	}
	return false
}

// Put writes a file here and on so many other masters that a majority has it.
func (s *Store) Put(ctx context.Context, name string, content []byte) error {
	packed, err := pack(content)
	if err != nil {
		return err
	}
	if err := s.Dir.Write(name, packed); err != nil {
		return err
	}
	peers, err := s.Group()
	if err != nil || len(peers) == 0 {
		return err
	}
	var failed []error
	need, copies := (len(peers)+1)/2, 0
	askAll(ctx, peers, func(ctx context.Context, p Peer) answer { return answer{err: p.Write(ctx, name, packed)} }, func(a answer) bool {
		if a.err == nil {
			copies++
		} else {
			failed = append(failed, a.err)
		}
		return copies == need
	})
	if copies < need {
		return errs.E(errs.Unavailable, "", "", fmt.Errorf("only %d of %d masters took a copy: %w", copies+1, len(peers)+1, errors.Join(failed...)))
	}
	return nil
}

// own returns the content of a file that this master has.
func (s *Store) own(name string) ([]byte, error) {
	packed, err := s.Dir.Read(name)
	if err != nil {
		return nil, err
	}
	return unpack(packed)
}

// Get returns the content of a file. One that this master lacks is fetched from another
// one and kept. It is errs.NotFound if no master has it, and errs.Unavailable if one that
// does not answer may.
func (s *Store) Get(ctx context.Context, name string) ([]byte, error) {
	content, err := s.own(name)
	if err == nil || errors.Is(err, errs.Invalid) {
		return content, err
	}
	peers, err := s.Group()
	if err != nil {
		return nil, err
	}
	kind, cause := errs.NotFound, errors.New("no master has it whole")
	found := askAll(ctx, peers, func(ctx context.Context, p Peer) (a answer) {
		a.packed, a.err = p.Read(ctx, name)
		return a
	}, func(a answer) bool {
		if a.err == nil {
			content, a.err = unpack(a.packed)
		}
		switch k := errs.KindOf(a.err); {
		case a.err == nil:
			_ = s.Dir.Write(name, a.packed) // without space it is fetched again the next time
		case k != errs.NotFound && k != errs.Corrupt:
			kind, cause = errs.Unavailable, a.err
		}
		return a.err == nil
	})
	if !found {
		return nil, errs.E(kind, "read", name, cause)
	}
	return content, nil
}
