package wire

import (
	"millrace/api"
	"millrace/internal/session"
)

// FromStamp returns the message of s.
func FromStamp(s session.Stamp) *api.Stamp {
	return &api.Stamp{Session: s.Session, Number: s.Number, Floor: s.Floor}
}
