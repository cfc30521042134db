package localgw

import (
	"errors"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// A directory that has files gets the mode that its maker sets, as at the end of a copy. Others get an error.
func TestModesOfOwnerlessDirectories(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	s := newModeSite(t, false)
	s.bind(t, "/through", "through", "--ufs-opt", "write=through")
	anns, bobs := as(t.Context(), ann), as(t.Context(), bob)
	mode := func(m uint32) client.AttrChange { return client.AttrChange{Mode: &m} }
	for _, dir := range []string{"/back/d", "/through/d"} {
		must.OK(t, errors.Join(failure(s.sdk.Mkdir(anns, dir, client.MkdirOptions{})), put(anns, s.sdk, dir+"/f", client.AttrChange{})))
		must.OK(t, failure(s.sdk.SetAttr(bobs, dir, "", mode(0o755)))) // which mounts show anyway
		verdict(t, "another's chmod of "+dir, false, failure(s.sdk.SetAttr(bobs, dir, "", mode(0o555))))
		must.OK(t, failure(s.sdk.SetAttr(anns, dir, "", mode(0o775))))
		e, err := s.sdk.Stat(t.Context(), dir, client.StatOptions{})
		if must.OK(t, err); e.Attr == nil || e.Attr.Mode != 0o775 || e.Attr.UID != ann {
			t.Errorf("%s has %+v", dir, e.Attr)
		}
	}
}
