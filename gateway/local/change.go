package local

import "millrace/client"

// change has the fields of the ops that write.
type change struct {
	to                            name
	ifVersion                     string
	offset, size                  *int64 // nil: absent
	keep, exclusive, dir, parents bool
}

// changeField takes the value of a field of change, or else of file.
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
	return t.done(t.c.s.changer.Remove(t.wait(), p, client.RemoveOptions{Dir: t.q.dir, IfVersion: t.q.ifVersion}))
}

func (t *task) rename() error {
	from, err := t.writable(t.q.path)
	if err != nil {
		return err
	}
	to, err := t.writable(t.q.to)
	if err != nil {
		return err
	}
	return t.describe(t.c.s.changer.Rename(t.wait(), from, to, client.RenameOptions{NoReplace: t.q.exclusive, IfVersion: t.q.ifVersion}))
}

func (t *task) mkdir() error {
	p, err := t.writable(t.q.path)
	if err != nil {
		return err
	}
	return t.describe(t.c.s.changer.Mkdir(t.wait(), p, client.MkdirOptions{Parents: t.q.parents}))
}

// done answers with nothing, or with the error.
func (t *task) done(err error) error {
	t.c.a.json = append(t.c.a.json, "{}"...)
	return err
}
