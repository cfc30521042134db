package authz

import (
	"cmp"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/access"
)

// MayCopy refuses a copy job to those who may not read its source or write its target and its
// backup directory.
func MayCopy(r access.Rights, c *fsm.Copy) error {
	return cmp.Or(r.Check(access.Read, string(c.Source)), r.Authorize(access.Change{Path: string(c.Target)}),
		r.Authorize(access.Change{Path: string(cmp.Or(c.BackupDir, c.Target))}))
}

func copies(c *Caller, request any) error {
	spec := request.(*api.StartCopyRequest).GetCopy()
	return MayCopy(c.Rights, &fsm.Copy{Source: fsm.Path(spec.GetSource()), Target: fsm.Path(spec.GetTarget()), BackupDir: fsm.Path(spec.GetBackupDir())})
}

// mayCopyJob is mayJob for a copy: who may read both sides may watch it, and who could have
// submitted it may change it. That is not so for the copy of another account.
func (c *Caller) mayCopyJob(l access.Level, spec *fsm.Copy) bool {
	if l > access.Read {
		return MayCopy(c.Rights, spec) == nil && c.modes.Controls(spec.Account)
	}
	return c.checkAll(l, []string{string(spec.Source), string(spec.Target)}) == nil
}
