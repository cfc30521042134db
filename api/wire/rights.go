package wire

import (
	"millrace/api"
	"millrace/internal/access"
)

// FromRights returns the message of r.
func FromRights(r access.Rights) *api.Rights {
	m := &api.Rights{Name: r.Name, Account: r.Account.Encode()}
	for _, g := range r.Grants {
		m.Grants = append(m.Grants, &api.Grant{Level: uint32(g.Level), Path: []byte(g.Path)})
	}
	return m
}

// ToRights is the reverse of FromRights.
func ToRights(m *api.Rights) access.Rights {
	r := access.Rights{Name: m.GetName(), Account: access.DecodeAccount(m.GetAccount())}
	for _, g := range m.GetGrants() {
		r.Grants = append(r.Grants, access.Grant{Level: access.Level(g.GetLevel()), Path: string(g.GetPath())})
	}
	return r
}
