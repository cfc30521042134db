package health

import (
	"fmt"
	"time"

	"millrace/client"
	"millrace/internal/text"
)

// oldBacklog is the age at which a pending change is worth a warning.
const oldBacklog = 15 * time.Minute

// RefusedAdvice says what to do about the refused changes at and below a path.
func RefusedAdvice(path string) string {
	return fmt.Sprintf("remove the cause or rename the file, then run millrace flush %[1]s; millrace pending --discard %[1]s gives them up", text.Printable(path))
}

// ConflictAdvice says what to do about conflicts. It names no directory, where a discard would
// also give up refused changes.
const ConflictAdvice = "move our version where you want it, or remove it; millrace pending --discard FILE keeps both and forgets the conflict"

func uploadsCheck(u client.NativeUFS) string { return "uploads of " + text.Printable(u.Path) }

func backlogText(b *client.Backlog) string {
	if b.Changes == 0 {
		return "nothing is pending"
	}
	s := client.FlushProgress{Changes: b.Changes, Bytes: b.Bytes}.String()
	if !b.Oldest.IsZero() {
		s += ", the oldest for " + text.Age(time.Since(b.Oldest))
	}
	return s
}

// backlogFaults returns the problems and warnings about the uploads of an under-store.
func backlogFaults(u client.NativeUFS) (f Findings) {
	b, check, path := u.Backlog, uploadsCheck(u), text.Printable(u.Path)
	if b == nil {
		return nil
	}
	named := "millrace pending " + path + " names them; "
	switch {
	case b.Cause != "":
		f.Warn(check, backlogText(b)+"; uploads fail: "+b.Cause, "fix the under-store, or the workers' credentials or route to it; uploads resume by themselves")
	case b.Refused == 0 && !b.Oldest.IsZero() && time.Since(b.Oldest) > oldBacklog:
		f.Warn(check, backlogText(b), named+"if files are written faster than they are uploaded, set pending_limit")
	}
	if b.LimitBytes > 0 && b.Bytes >= b.LimitBytes {
		f.Problem(check, fmt.Sprintf("writers wait, and then fail: %s is pending, and pending_limit is %s", text.Size(b.Bytes), text.Size(b.LimitBytes)),
			"wait for the uploads, or raise the limit: millrace ufs set "+path+" pending_limit=SIZE")
	}
	if b.Refused > 0 {
		f.Problem(check, "the under-store has refused "+text.Plural(b.Refused, "change", "changes"), named+RefusedAdvice(u.Path))
	}
	if b.Conflicts > 0 {
		f.Warn(check, text.Plural(b.Conflicts, "conflict", "conflicts")+": somebody else has written the same object, and ours has another name", named+ConflictAdvice)
	}
	return f
}
