package authz

import (
	"cmp"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/access"
)

// MayCopy refuses a copy job to those who may not read its source or write its target.
func MayCopy(r access.Rights, source, target string) error {
	return cmp.Or(r.Check(access.Read, source), r.Authorize(access.Change{Path: target}))
}

func copies(c *Caller, request any) error {
	spec := request.(*api.StartCopyRequest).GetCopy()
	return MayCopy(c.Rights, string(spec.GetSource()), string(spec.GetTarget()))
}

// mayCopyJob is mayJob for a copy: who may read both sides may watch it, and who could have
// submitted it may change it.
func (c *Caller) mayCopyJob(l access.Level, spec *fsm.Copy) bool {
	if l > access.Read {
		return MayCopy(c.Rights, string(spec.Source), string(spec.Target)) == nil
	}
	return c.checkAll(l, []string{string(spec.Source), string(spec.Target)}) == nil
}
