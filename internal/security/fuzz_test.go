package security_test

import (
	"crypto/x509"
	"errors"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

// FuzzPass replaces a part of a signed access token. The result gives the rights that were
// signed or none, and never counts as a voucher.
func FuzzPass(f *testing.F) {
	f.Add(uint16(0), uint16(0), []byte{})
	f.Add(uint16(12), uint16(3), []byte("bob"))
	f.Add(uint16(0), uint16(security.MaxPass), []byte{0x30, 6, 4, 0, 4, 0, 4, 0})
	a := securitytest.New(f)
	master := a.Transport(security.Master, "m")
	signed := access.Rights{Name: "ann", Grants: []access.Grant{{Level: access.Read, Path: "/r"}, {Level: access.Write, Path: "/w"}}}
	pass, err := master.SignPass(security.Pass{Rights: signed, Expiry: time.Now().Add(24 * time.Hour)})
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, at, length uint16, patch []byte) {
		from := int(at) % len(pass)
		b := slices.Concat(pass[:from], patch, pass[min(from+int(length), len(pass)):])
		switch got, err := master.VerifyPass(b); {
		case err == nil && !reflect.DeepEqual(got.Rights, signed):
			t.Errorf("it gives %+v", got.Rights)
		case err != nil && (!errors.Is(err, errs.Permission) || slices.Equal(b, pass)):
			t.Error(err)
		}
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("millrace-voucher-bin", string(b)))
		if c := master.Vouched(ctx, security.Caller{TLS: true}); c.Refused == nil {
			t.Errorf("it vouches for %+v", c)
		}
	})
}

// FuzzIdentity: an identity has one spelling, a known role and a valid name.
func FuzzIdentity(f *testing.F) {
	f.Add("spiffe://c.example/millrace/admin/ann")
	f.Add("spiffe://u@c/millrace/client/%61/../x?q#f")
	f.Fuzz(func(t *testing.T, text string) {
		u, err := url.Parse(text)
		if err != nil {
			return
		}
		id, err := security.IdentityOf(&x509.Certificate{URIs: []*url.URL{u}})
		if err == nil && (u.String() != "spiffe://"+id.Cluster+"/millrace/"+string(id.Role)+"/"+id.Name ||
			!slices.Contains(security.Roles(), id.Role) || access.CheckName(id.Name) != nil || strings.ContainsAny(id.Cluster, "/@:")) {
			t.Errorf("%s is %+v", u, id)
		}
	})
}
