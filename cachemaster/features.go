package cachemaster

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/feature"
	"millrace/ufs"
)

// useFeatures returns nil when features may be used from now on: every member that
// must know them has announced that it does, one that is away before it left. The use
// is recorded, so that a build that lacks one is refused. This master leads. Whatever
// the features bring is proposed or sent after this call.
func (m *Master) useFeatures(ctx context.Context, names ...string) error {
	for _, name := range names {
		if err := m.useFeature(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

func (m *Master) useFeature(ctx context.Context, name string) error {
	if m.store.State().Uses(name) {
		return nil
	}
	// No master may be admitted between the look and the record.
	select {
	case m.admitting <- struct{}{}:
		defer func() { <-m.admitting }()
	case <-ctx.Done():
		return errs.Wrap(ctx.Err(), "use feature", name)
	}
	if err := m.isKnown(ctx, name); err != nil {
		return err
	}
	f, _ := feature.Find(name)
	_, err := m.raft.apply(ctx, fsm.Command{UseFeature: &fsm.UsedFeature{Name: name, Version: m.deps.Version, Workers: f.Workers}})
	if err == nil {
		m.log.InfoContext(ctx, "a feature is used for the first time: builds that lack it are refused from now on", "feature", name)
	}
	return err
}

// useIfKnown is useFeature for callers that can do without it: it does not wait for
// silent members. Nor does it rely on their last announcement: nobody has asked for the
// feature, and a member may be away because it is being downgraded.
func (m *Master) useIfKnown(ctx context.Context, name string) error {
	if m.store.State().Uses(name) {
		return nil
	}
	f, _ := feature.Find(name)
	switch without, err := m.without(f); {
	case err != nil:
		return err
	case !without.none():
		return without.error(f)
	case len(without.away) > 0:
		return errs.E(errs.Unsupported, "use feature", name, fmt.Errorf("nothing is heard of %s", strings.Join(without.away, ", ")))
	}
	return m.useFeature(ctx, name)
}

// mayUse returns nil if features were used, or all who must know them do, and else
// says who does not. It records nothing: what may yet fail is tried between it and
// useFeatures, since a mistake must not keep an older build from coming back.
func (m *Master) mayUse(ctx context.Context, names ...string) error {
	for _, name := range names {
		if err := m.isKnown(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// isKnown is mayUse for one feature. Members that are silent have a moment to say
// something, as to a leader that was just elected: what they run now counts, not what
// is remembered of them.
func (m *Master) isKnown(ctx context.Context, name string) error {
	f, ok := feature.Find(name)
	if !ok {
		return errs.E(errs.Internal, "use feature", name, nil)
	}
	patience, cancel := context.WithTimeout(ctx, silentAfter)
	defer cancel()
	for {
		masters, workers := m.announced.news.next(), m.members.change.next()
		if m.store.State().Uses(name) {
			return nil
		}
		without, err := m.without(f)
		if err != nil {
			return err
		}
		if len(without.silent) == 0 && (len(without.away) == 0 || m.announced.complete()) {
			return without.error(f)
		}
		select {
		case <-masters:
		case <-workers:
		case <-m.stopping:
			return errs.E(errs.Unavailable, "use feature", name, errStopping)
		case <-patience.Done():
			if without.none() { // unless the caller gave up, those that are away have had their time
				return errs.Wrap(ctx.Err(), "use feature", name)
			}
			return without.error(f)
		}
	}
}

// without is who keeps a feature from being used: those that lack it, and those
// of whom it is not known since nothing is heard of them.
type without struct {
	lack, silent []string
	advice       []string
	// away are silent too, but had the feature when they were last heard of.
	away []string
}

func (w *without) none() bool { return len(w.lack)+len(w.silent) == 0 }

func (w *without) lacks(who string, b *api.Build) {
	w.lack = append(w.lack, who+" runs "+runs(b))
}

// isSilent notes a member of whom nothing is heard. last is what it announced last, if known.
func (w *without) isSilent(f feature.Feature, who string, last *api.Build, advice string) {
	if slices.Contains(last.GetFeatures(), f.Name) {
		w.away = append(w.away, who)
		return
	}
	if last != nil {
		who += " (which last ran " + runs(last) + ")"
	}
	w.silent = append(w.silent, who)
	w.advice = append(w.advice, advice)
}

// error returns nil if nobody keeps the feature from being used.
func (w *without) error(f feature.Feature) error {
	if w.none() {
		return nil
	}
	advice, says := w.advice, slices.Clone(w.lack)
	if len(w.lack) > 0 {
		advice = append([]string{"upgrade those that lack it"}, advice...)
	}
	if len(w.silent) > 0 {
		says = append(says, "nothing is heard of "+strings.Join(w.silent, ", "))
	}
	return errs.E(errs.Unsupported, "", "", fmt.Errorf("not every member of the cluster is known to have the feature %s, which %s: %s",
		f.Name, f.Does, strings.Join(says, ", "))).WithHint(strings.Join(advice, "; "))
}

// without looks at all who must know a feature. This master leads. A master that comes
// back with an older build than it announced last stops at the record of the use, and
// goes on when it is upgraded again.
func (m *Master) without(f feature.Feature) (without, error) {
	var w without
	servers, _, err := m.raft.servers()
	if err != nil {
		return w, err
	}
	for _, s := range servers {
		id := string(s.ID)
		a, heard := m.announced.lately(id)
		switch {
		case id == m.raft.id:
		case !heard:
			w.isSilent(f, "master "+id, m.lastBuilds.master(id), "start "+id+", or take it out of the group: millrace masters remove "+id)
		case !slices.Contains(a.GetBuild().GetFeatures(), f.Name):
			w.lacks("master "+id, a.GetBuild())
		}
	}
	if f.Workers {
		m.members.without(f, m.lastBuilds, &w)
	}
	if f.Clients {
		for _, c := range m.members.clientsLately() {
			if !slices.Contains(c.build.GetFeatures(), f.Name) {
				w.lacks("a mount or SDK process at "+c.host, c.build)
			}
		}
	}
	return w, nil
}

// without notes which registered workers lack a feature, or are silent.
func (m *membership) without(f feature.Feature, last *lastBuilds, w *without) {
	for _, i := range m.workers() {
		id := i.GetId()
		m.mu.Lock()
		b := m.of(id).build
		m.mu.Unlock()
		switch {
		case i.GetState() != stateLive && i.GetState() != stateDraining:
			w.isSilent(f, "worker "+id, last.worker(id), "start "+id+", or take it off the list: millrace workers forget "+id)
		case !slices.Contains(b.GetFeatures(), f.Name):
			w.lacks("worker "+id, b)
		}
	}
}

// featuresOf returns those that options of an under-store came with.
func (m *Master) featuresOf(options map[string]string) []string {
	var names []string
	for key := range options {
		if name := m.ofOption(key); name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if ufs.Writable(options) {
		names = append(names, feature.Notices)
	}
	slices.Sort(names)
	return names
}

// lacksUsed returns why a master of a build could not read the group's state; nil if it can.
func lacksUsed(st *fsm.State, b *api.Build) error {
	for _, f := range st.Features {
		if !slices.Contains(b.GetFeatures(), f.Name) {
			return fmt.Errorf("it runs %s, which lacks the feature %s that this cluster uses", runs(b), f.Name)
		}
	}
	return nil
}
