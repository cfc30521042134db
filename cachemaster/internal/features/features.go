// Package features decides when the cluster may begin to use what older builds do not know.
//
// Invariants:
//   - A command or field of a feature is proposed only after Gate.Use has recorded the
//     feature, which every member that needs it must have announced. For a member that is
//     away, its last announcement counts.
//   - No master is admitted to the group between that check and the record.
package features

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/builds"
	"millrace/cachemaster/internal/consensus"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/internal/replica"
	"millrace/internal/errs"
	"millrace/internal/feature"
)

// Deps is what a gate is given.
type Deps struct {
	Raft          *replica.Replica
	Node          *consensus.Node
	Members       *members.Table
	Announcements *members.Announcements
	Builds        *builds.Last
	Version       string // of this program
	Log           *slog.Logger
}

// Gate checks and records the use of features. Only the leader calls it. It is safe for
// concurrent use.
type Gate struct {
	Deps

	admitting chan struct{} // held while a master is admitted or a feature is first used
}

// New returns a gate.
func New(deps Deps) *Gate { return &Gate{Deps: deps, admitting: make(chan struct{}, 1)} }

// Use returns nil when features may be used from now on: every member that
// must know them has announced that it does, one that is away before it left. The use
// is recorded, so that a build that lacks one is refused. This master leads. Whatever
// the features bring is proposed or sent after this call.
func (g *Gate) Use(ctx context.Context, names ...string) error {
	for _, name := range names {
		if err := g.use(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

func (g *Gate) use(ctx context.Context, name string) error {
	if g.Raft.State().Uses(name) {
		return nil
	}
	// No master may be admitted between the check and the record.
	select {
	case g.admitting <- struct{}{}:
		defer func() { <-g.admitting }()
	case <-ctx.Done():
		return errs.Wrap(ctx.Err(), "use feature", name)
	}
	if err := g.check(ctx, name); err != nil || g.Raft.State().Uses(name) { // another caller came first
		return err
	}
	f, _ := feature.Find(name)
	_, err := g.Raft.Apply(ctx, fsm.Command{UseFeature: &fsm.UsedFeature{Name: name, Version: g.Version, Workers: f.Workers}})
	if err == nil {
		g.Log.InfoContext(ctx, "a feature is used for the first time: builds that lack it are refused from now on", "feature", name)
	}
	return err
}

// UseIfKnown is Use for callers that can do without it: it does not wait for
// silent members. Nor does it rely on their last announcement: nobody has asked for the
// feature, and a member may be away because it is being downgraded.
func (g *Gate) UseIfKnown(ctx context.Context, name string) error {
	if g.Raft.State().Uses(name) {
		return nil
	}
	f, _ := feature.Find(name)
	switch blockers, err := g.Blockers(f); {
	case err != nil:
		return err
	case !blockers.none():
		return blockers.error(f)
	case len(blockers.Away) > 0:
		return errs.E(errs.Unsupported, "use feature", name, fmt.Errorf("nothing is heard of %s", strings.Join(blockers.Away, ", ")))
	}
	return g.use(ctx, name)
}

// Began reports whether this very build has recorded a feature.
func (g *Gate) Began(name string) bool {
	return slices.ContainsFunc(g.Raft.State().Features, func(f fsm.UsedFeature) bool { return f.Name == name && f.Version == g.Version })
}

// Check returns nil if features were used, or all who must know them do, and else
// says who does not. It records nothing: what may yet fail is tried between it and
// Use, since a mistake must not keep an older build from coming back.
func (g *Gate) Check(ctx context.Context, names ...string) error {
	for _, name := range names {
		if err := g.check(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// check is Check for one feature. Members that are silent have a moment to say
// something, as to a leader that was just elected: what they run now counts, not what
// is remembered of them.
func (g *Gate) check(ctx context.Context, name string) error {
	f, ok := feature.Find(name)
	if !ok {
		return errs.E(errs.Internal, "use feature", name, nil)
	}
	timeout, cancel := context.WithTimeout(ctx, members.SilentAfter)
	defer cancel()
	for {
		masters, workers := g.Announcements.Changed.Next(), g.Members.Changed.Next()
		if g.Raft.State().Uses(name) {
			return nil
		}
		blockers, err := g.Blockers(f)
		if err != nil {
			return err
		}
		if len(blockers.Silent) == 0 && (len(blockers.Away) == 0 || g.Announcements.Complete()) {
			return blockers.error(f)
		}
		select {
		case <-masters:
		case <-workers:
		case <-g.Raft.Stopping():
			return errs.E(errs.Unavailable, "use feature", name, await.ErrStopping)
		case <-timeout.Done():
			if blockers.none() { // unless the caller gave up, those that are away have had their time
				return errs.Wrap(ctx.Err(), "use feature", name)
			}
			return blockers.error(f)
		}
	}
}

// Blockers are the members that keep a feature from being used: those that lack it, and
// those that are silent.
type Blockers struct {
	Lack, Silent []string
	advice       []string
	// Away are silent too, but had the feature when they were last heard of.
	Away []string
}

func (w *Blockers) none() bool { return len(w.Lack)+len(w.Silent) == 0 }

func (w *Blockers) lacks(who string, b *api.Build) {
	w.Lack = append(w.Lack, who+" runs "+builds.Describe(b))
}

// isSilent notes a member of whom nothing is heard. last is what it announced last, if known.
func (w *Blockers) isSilent(f feature.Feature, who string, last *api.Build, advice string) {
	if slices.Contains(last.GetFeatures(), f.Name) {
		w.Away = append(w.Away, who)
		return
	}
	if last != nil {
		who += " (which last ran " + builds.Describe(last) + ")"
	}
	w.Silent = append(w.Silent, who)
	w.advice = append(w.advice, advice)
}

// error returns nil if nobody keeps the feature from being used.
func (w *Blockers) error(f feature.Feature) error {
	if w.none() {
		return nil
	}
	advice, says := w.advice, slices.Clone(w.Lack)
	if len(w.Lack) > 0 {
		advice = append([]string{"upgrade those that lack it"}, advice...)
	}
	if len(w.Silent) > 0 {
		says = append(says, "nothing is heard of "+strings.Join(w.Silent, ", "))
	}
	return errs.E(errs.Unsupported, "", "", fmt.Errorf("not every member of the cluster is known to have the feature %s, which %s: %s",
		f.Name, f.Does, strings.Join(says, ", "))).WithHint(strings.Join(advice, "; "))
}

// Blockers checks all members that must know a feature. This master leads. A master that comes
// back with an older build than it announced last stops at the record of the use, and
// goes on when it is upgraded again.
func (g *Gate) Blockers(f feature.Feature) (Blockers, error) {
	var w Blockers
	servers, _, err := g.Node.Servers()
	if err != nil {
		return w, err
	}
	for _, s := range servers {
		id := string(s.ID)
		a, heard := g.Announcements.Recent(id)
		switch {
		case id == g.Node.ID():
		case !heard:
			w.isSilent(f, "master "+id, g.Builds.Master(id), "start "+id+", or take it out of the group: millrace masters remove "+id)
		case !slices.Contains(a.GetBuild().GetFeatures(), f.Name):
			w.lacks("master "+id, a.GetBuild())
		}
	}
	if f.Workers {
		g.blockingWorkers(f, &w)
	}
	return w, nil
}

// blockingWorkers notes which registered workers lack a feature, or are silent.
func (g *Gate) blockingWorkers(f feature.Feature, w *Blockers) {
	for _, i := range g.Members.Workers() {
		id := i.GetId()
		switch b, _ := g.Members.Announced(id); {
		case i.GetState() != members.Live && i.GetState() != members.Draining:
			w.isSilent(f, "worker "+id, g.Builds.Worker(id), "start "+id+", or take it off the list: millrace workers forget "+id)
		case !slices.Contains(b.GetFeatures(), f.Name):
			w.lacks("worker "+id, b)
		}
	}
}

// Admit adds a waiting master to the group, without a vote, if its build can read the state.
func (g *Gate) Admit(ctx context.Context, a *api.AnnounceRequest) error {
	select {
	case g.admitting <- struct{}{}:
		defer func() { <-g.admitting }()
	case <-ctx.Done():
		return errs.Wrap(ctx.Err(), "add master", a.GetId())
	}
	if err := builds.MayReplicate(g.Raft.State(), a.GetBuild()); err != nil {
		return errs.E(errs.Unsupported, "add master", a.GetId(), err).WithHint("upgrade it")
	}
	return g.Node.AddNonvoter(a.GetId(), a.GetRaft())
}
