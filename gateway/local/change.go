package local

import (
	"errors"
	"fmt"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// change has the fields of the ops that write.
type change struct {
	to                            name
	ifVersion                     string
	offset, size                  *int64 // nil: absent
	keep, exclusive, dir, parents bool
	all, into                     bool
	mark                          string
	removals                      []listed
	like                          listed
}

// listed is a file as an entry has shown it.
type listed struct {
	path    name
	version []byte // points into the request's text
}

func (r *listed) field(s *scanner, key []byte) (err error) {
	switch string(key) {
	case "path":
		r.path, err = s.name()
	case "version":
		r.version, err = s.text()
	default:
		err = s.skip(0)
	}
	return err
}

// changeField parses the value of a field of change, or else of file.
func (r *request) changeField(s *scanner, key []byte) (err error) {
	switch string(key) {
	case "to":
		r.to, err = s.name()
	case "if_version":
		var text []byte
		text, err = s.text()
		r.ifVersion = string(text)
	case "offset":
		r.offset = new(int64)
		*r.offset, err = s.integer()
	case "size":
		r.size = new(int64)
		*r.size, err = s.integer()
	case "keep":
		r.keep, err = s.boolean()
	case "exclusive":
		r.exclusive, err = s.boolean()
	case "dir":
		r.dir, err = s.boolean()
	case "parents":
		r.parents, err = s.boolean()
	case "mark":
		var text []byte
		text, err = s.text()
		r.mark = string(text)
	case "all":
		r.all, err = s.boolean()
	case "into":
		r.into, err = s.boolean()
	case "like":
		err = s.object(func(key []byte) error { return r.like.field(s, key) })
	case "entries":
		r.removals, err = listOf(s, func(e *listed) error { return s.object(func(key []byte) error { return e.field(s, key) }) })
	default:
		err = r.file.field(s, key)
	}
	return err
}

func (t *task) remove() error {
	p, err := t.writable(t.q.path)
	if err != nil {
		return err
	}
	return t.done(t.c.s.changer.Remove(t.asCaller(), p, client.RemoveOptions{Dir: t.q.dir, IfVersion: t.q.ifVersion}))
}

// removeFiles authorizes every file before it removes any.
func (t *task) removeFiles() error {
	const op = "remove files"
	if n := len(t.q.removals); n < 1 || n > maxRemovals {
		return errs.E(errs.Invalid, op, "", fmt.Errorf("%d entries: want 1 to %d", n, maxRemovals))
	}
	files := make([]*client.Entry, len(t.q.removals))
	for i, r := range t.q.removals {
		t.q.path = r.path // for the audit log
		p, err := r.path.clean()
		if err == nil {
			err = t.authorize(access.Change{Op: access.RemoveInBatch, Path: p})
		}
		if err != nil {
			return err
		}
		if len(r.version) == 0 {
			return errs.E(errs.Invalid, "remove", p, errors.New("its entry has no version")).WithHint("name only files, as list has shown them")
		}
		files[i] = &client.Entry{Path: p, Tag: string(r.version)}
	}
	remover, ok := t.c.s.changer.(BatchRemover)
	if !ok {
		return errs.E(errs.Unsupported, op, "", errors.New("this gateway removes files one by one"))
	}
	removed, err := remover.RemoveFiles(t.asCaller(), files)
	if err != nil {
		return err
	}
	t.c.a.json, err = appendJSON(t.c.a.json, map[string][]bool{"removed": removed})
	return err
}

func (t *task) rename() error {
	from, err := t.q.path.clean()
	if err != nil {
		return err
	}
	to, err := t.q.to.clean()
	if err != nil {
		return err
	}
	if err := t.authorize(access.Change{Op: access.Rename, Path: from, To: to}); err != nil {
		return err
	}
	return t.describe(t.c.s.changer.Rename(t.asCaller(), from, to, client.RenameOptions{NoReplace: t.q.exclusive, IfVersion: t.q.ifVersion}))
}

func (t *task) mkdir() error {
	p, err := t.writable(t.q.path)
	if err != nil {
		return err
	}
	return t.describe(t.c.s.changer.Mkdir(t.asCaller(), p, client.MkdirOptions{Parents: t.q.parents}))
}

// done answers with an empty object, or with the error.
func (t *task) done(err error) error {
	t.c.a.json = append(t.c.a.json, "{}"...)
	return err
}
