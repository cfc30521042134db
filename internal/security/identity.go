package security

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"millrace/internal/access"
)

// Role is what a certificate is for.
type Role string

// The roles.
const (
	Master  Role = "master"
	Worker  Role = "worker"
	Gateway Role = "gateway" // has the grants of its name, and may fetch those of others to authorize them
	Client  Role = "client"  // has the grants of its name
	Admin   Role = "admin"   // may do all that a user can, without a grant

	// AnyRole is for Transport.To.
	AnyRole Role = "any"
)

// Roles returns all that a certificate may have.
func Roles() []Role { return []Role{Master, Worker, Gateway, Client, Admin} }

// Identity is who somebody is. The zero value is nobody.
type Identity struct {
	Cluster string
	Role    Role
	Name    string
}

// String returns ROLE/NAME; "" for nobody.
func (i Identity) String() string {
	if i.Role == "" {
		return ""
	}
	return string(i.Role) + "/" + i.Name
}

// URI returns the identity as it stands in a certificate.
func (i Identity) URI() *url.URL {
	return &url.URL{Scheme: "spiffe", Host: i.Cluster, Path: "/millrace/" + i.String()}
}

var validCluster = regexp.MustCompile(`^[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63}){0,8}$`)

func checkCluster(name string) error {
	if !validCluster.MatchString(name) {
		return fmt.Errorf("cluster %.70q: want small letters, digits, dots, hyphens and underscores", name)
	}
	return nil
}

func (i Identity) check() error {
	if !slices.Contains(Roles(), i.Role) {
		return fmt.Errorf("role %.20q: want master, worker, gateway, client or admin", i.Role)
	}
	return errors.Join(checkCluster(i.Cluster), access.CheckName(i.Name))
}

// IdentityOf returns who a certificate says that its holder is. It verifies nothing.
func IdentityOf(c *x509.Certificate) (Identity, error) {
	if len(c.URIs) == 1 {
		role, name, _ := strings.Cut(strings.TrimPrefix(c.URIs[0].Path, "/millrace/"), "/")
		id := Identity{Cluster: c.URIs[0].Host, Role: Role(role), Name: name}
		if id.check() == nil && id.URI().String() == c.URIs[0].String() {
			return id, nil
		}
	}
	return Identity{}, fmt.Errorf("the certificate %.100q names no identity: want one URI, spiffe://CLUSTER/millrace/ROLE/NAME", c.Subject.CommonName)
}

// verify returns the identity of a certificate chain, leaf first, if it is of this cluster and
// has the role.
func (m *material) verify(chain []*x509.Certificate, want Role) (Identity, error) {
	if len(chain) == 0 {
		return Identity{}, errors.New("there is no certificate")
	}
	leaf, now := chain[0], time.Now()
	id, err := IdentityOf(leaf)
	if err != nil {
		return Identity{}, err
	}
	o := x509.VerifyOptions{
		Roots: m.roots, Intermediates: poolOf(chain[1:]), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}
	var wrong string
	switch _, err := leaf.Verify(o); {
	case now.After(leaf.NotAfter):
		wrong = "expired at " + leaf.NotAfter.Format(time.RFC3339) + "; issue a new one, or on a joined host run `millrace join` again with a new token, which keeps its data"
	case now.Before(leaf.NotBefore):
		wrong = "is not valid before " + leaf.NotBefore.Format(time.RFC3339) + "; compare the clocks"
	case errors.As(err, &x509.UnknownAuthorityError{}):
		wrong = fmt.Sprintf("is signed by the unknown authority %.100q; both sides need it in their %s", leaf.Issuer.CommonName, AuthorityFile)
	case err != nil:
		wrong = "cannot be used: " + err.Error()
	case strings.Contains(m.denied, Fingerprint(leaf.RawSubjectPublicKeyInfo)):
		wrong = "is of a host that was removed from the cluster"
	case m.cluster != "" && id.Cluster != m.cluster:
		wrong = "is of the cluster " + id.Cluster + ", not " + m.cluster
	default:
		if err := id.is(want); err != nil {
			return Identity{}, err
		}
		return id, nil
	}
	return Identity{}, fmt.Errorf("the certificate of %v %s", id, wrong)
}

func (i Identity) is(want Role) error {
	if want != AnyRole && i.Role != want {
		return fmt.Errorf("the certificate is that of %v, where one of the role %s is needed", i, want)
	}
	return nil
}

func poolOf(certificates []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certificates {
		pool.AddCert(c)
	}
	return pool
}

// firstEnd returns when the first of some certificates expires; the zero time for none.
func firstEnd(certificates []*x509.Certificate) (end time.Time) {
	for _, c := range certificates {
		if end.IsZero() || c.NotAfter.Before(end) {
			end = c.NotAfter
		}
	}
	return end
}
