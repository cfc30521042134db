package security

import (
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/renameio/v2"
)

const (
	// AuthorityKeyFile lies beside AuthorityFile in the authority's own directory, and
	// nowhere else.
	AuthorityKeyFile = "ca.key"
	// backdated is how long before its making a certificate holds, for clocks that are behind.
	backdated = time.Hour
)

// IsDue reports whether a certificate that was issued for HostLife should be renewed: after 30 days.
func IsDue(c *x509.Certificate) bool { return time.Until(c.NotAfter) < HostLife-30*24*time.Hour }

// Authority issues the certificates of one cluster.
type Authority struct {
	certificate *x509.Certificate
	key         crypto.PrivateKey
}

// CreateAuthority makes a new one in a directory that has none.
func CreateAuthority(dir, cluster string, life time.Duration) (*Authority, error) {
	if err := checkCluster(cluster); err != nil {
		return nil, err
	}
	if !absent(filepath.Join(dir, AuthorityKeyFile)) || !absent(filepath.Join(dir, AuthorityFile)) {
		return nil, fmt.Errorf("%s holds an authority already; a new one needs a directory of its own", dir)
	}
	c := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Millrace " + rand.Text()[:8]}, URIs: []*url.URL{{Scheme: "spiffe", Host: cluster}},
		IsCA: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	if err := (&Authority{certificate: c}).sign(filepath.Join(dir, "ca"), c, life); err != nil {
		return nil, err
	}
	return OpenAuthority(dir)
}

// OpenAuthority reads what CreateAuthority wrote.
func OpenAuthority(dir string) (*Authority, error) {
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, AuthorityFile), filepath.Join(dir, AuthorityKeyFile))
	if err == nil && len(pair.Leaf.URIs) != 1 {
		err = errors.New("its certificate names no cluster")
	}
	if err != nil {
		return nil, fmt.Errorf("%s holds no authority of `millrace certs init`: %w", dir, err)
	}
	return &Authority{certificate: pair.Leaf, key: pair.PrivateKey}, nil
}

// Issue writes ROLE.crt and ROLE.key into a directory, in place of those that are there,
// and has it trust the authority. hosts are further names and addresses beside those of
// loopback, for programs such as curl that compare them.
func (a *Authority) Issue(dir string, role Role, name string, life time.Duration, hosts ...string) error {
	c, err := a.template(role, name, hosts)
	if err != nil {
		return err
	}
	if !absent(filepath.Join(dir, AuthorityKeyFile)) {
		return fmt.Errorf("%s holds the key of an authority, which must stay apart: choose another directory", dir)
	}
	if !absent(filepath.Join(dir, HostKeyFile)) {
		return fmt.Errorf("%s holds the certificates of a joined host, which renew themselves: choose another directory", dir)
	}
	if err := a.sign(filepath.Join(dir, string(role)), c, life); err != nil {
		return err
	}
	return a.Trust(dir) // last, since it switches security on
}

// template returns what a certificate says.
func (a *Authority) template(role Role, name string, hosts []string) (*x509.Certificate, error) {
	id := Identity{Cluster: a.certificate.URIs[0].Host, Role: role, Name: name}
	c := &x509.Certificate{
		Subject: pkix.Name{CommonName: id.String()}, URIs: []*url.URL{id.URI()},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}
	for _, h := range slices.Compact(slices.Sorted(slices.Values(append([]string{"localhost", "127.0.0.1", "::1"}, hosts...)))) {
		if ip := net.ParseIP(h); ip != nil {
			c.IPAddresses = append(c.IPAddresses, ip)
		} else {
			c.DNSNames = append(c.DNSNames, h)
		}
	}
	return c, id.check()
}

// Trust adds the authority to those in a directory's AuthorityFile.
func (a *Authority) Trust(dir string) error {
	file := filepath.Join(dir, AuthorityFile)
	all, err := ReadCertificates(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) || slices.ContainsFunc(all, a.certificate.Equal) {
		return err
	}
	var blocks [][]byte
	for _, c := range append(all, a.certificate) {
		blocks = append(blocks, c.Raw)
	}
	return writePEM(file, 0o644, "CERTIFICATE", blocks...)
}

// sign makes a key and its certificate, as base.key and base.crt. An authority that has no
// key yet signs with the new one.
func (a *Authority) sign(base string, c *x509.Certificate, life time.Duration) error {
	key, err := newKey(base + ".key")
	if err != nil {
		return err
	}
	if a.key == nil {
		a.key = key
	}
	certificate, err := a.certify(c, key.Public(), life)
	if err != nil {
		return err
	}
	return writePEM(base+".crt", 0o644, "CERTIFICATE", certificate)
}

// certify returns the certificate of a public key, in DER.
func (a *Authority) certify(c *x509.Certificate, key crypto.PublicKey, life time.Duration) ([]byte, error) {
	c.NotBefore, c.NotAfter, c.BasicConstraintsValid = time.Now().Add(-backdated), time.Now().Add(life), true
	return x509.CreateCertificate(rand.Reader, c, a.certificate, key, a.key)
}

func writePEM(file string, mode fs.FileMode, kind string, blocks ...[]byte) error {
	var text []byte
	for _, b := range blocks {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: b})...)
	}
	dir := filepath.Dir(file)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	f, err := renameio.NewPendingFile(file, renameio.WithTempDir(dir), renameio.WithStaticPermissions(mode))
	if err != nil {
		return err
	}
	if _, err = f.Write(text); err == nil {
		err = f.CloseAtomicallyReplace()
	}
	return errors.Join(err, f.Cleanup())
}
