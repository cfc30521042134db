package local

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// maxJobWait is how long a request may wait for a change of a job, in ms.
const maxJobWait = 10_000

// load starts a load job.
func (t *task) load() error {
	if len(t.q.paths) == 0 {
		return errs.E(errs.Invalid, "load", "", errors.New("no paths"))
	}
	paths := make([]string, len(t.q.paths))
	for i, p := range t.q.paths {
		var err error
		if paths[i], err = p.clean(); err != nil {
			return err
		}
		if err := t.who.Check(access.Load, paths[i]); err != nil {
			return err
		}
	}
	id, err := t.c.s.deps.Client.SubmitLoad(t.asCaller(), paths)
	if err != nil {
		return err
	}
	j, err := t.c.s.deps.Client.Job(t.wait(), id)
	if err != nil { // it was started all the same
		j = client.Job{ID: id, State: client.JobPlanning, Paths: paths, Started: time.Now().UTC()}
	}
	t.noteJob(&j, paths)
	return t.answerJob(&j)
}

// job answers with the state of a load job, optionally after its next change.
func (t *task) job() error {
	if t.q.wait < 0 || t.q.wait > maxJobWait {
		return errs.E(errs.Invalid, "look up load job", t.q.id, fmt.Errorf("wait %d: want 0 to %d ms", t.q.wait, maxJobWait))
	}
	if err := t.authorizeJob(); err != nil {
		return err
	}
	request := t.wait()
	if t.q.wait == 0 {
		return t.jobNow(request)
	}
	ctx, cancel := context.WithTimeout(request, time.Duration(t.q.wait)*time.Millisecond)
	defer cancel()
	var last *client.Job
	for j, err := range t.c.s.deps.Client.WatchJob(ctx, t.q.id) {
		if err != nil {
			if ctx.Err() == nil {
				return err
			}
			if last == nil { // the wait was over before a master answered
				return t.jobNow(request)
			}
			break
		}
		changed := last != nil
		last = &j
		if changed || j.Final() {
			break
		}
	}
	if last == nil {
		return errs.E(errs.NotFound, "look up load job", t.q.id, nil)
	}
	return t.answerJob(last)
}

// jobNow answers with the job as it is.
func (t *task) jobNow(ctx context.Context) error {
	j, err := t.c.s.deps.Client.Job(ctx, t.q.id)
	if err != nil {
		return err
	}
	return t.answerJob(&j)
}

// cancel ends a load job.
func (t *task) cancel() error {
	if err := t.authorizeJob(); err != nil {
		return err
	}
	j, err := t.c.s.deps.Client.CancelJob(t.asCaller(), t.q.id)
	if err != nil {
		return err
	}
	return t.answerJob(&j)
}

func (t *task) answerJob(j *client.Job) (err error) {
	t.c.a.json, err = appendJSON(append(t.c.a.json, `{"job":`...), j)
	t.c.a.json = append(t.c.a.json, '}')
	return err
}

// mounts lists the under-store mounts that the caller may see.
func (t *task) mounts() error {
	list, err := t.c.s.deps.Client.ListUFS(t.wait())
	if err != nil {
		return err
	}
	b := t.c.a.json
	b = append(b, `{"mounts":[`...)
	for i, m := range slices.DeleteFunc(list, func(m client.UFSMount) bool { return !t.who.Sees(m.Path, true) }) {
		if i > 0 {
			b = append(b, ',')
		}
		b = appendName(append(b, `{"path":`...), m.Path)
		b = appendString(append(b, `,"uri":`...), m.URI)
		b = append(b, '}')
	}
	b = append(b, "]}"...)
	t.c.a.json = b
	return nil
}
