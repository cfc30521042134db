package security

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"millrace/internal/errs"
)

const (
	// HostKeyFile is the one key of all certificates of a joined host. A renewal keeps it, and so
	// replaces single files.
	HostKeyFile = "host.key"
	// DeniedFile lists the IDs of the keys of removed hosts.
	DeniedFile = "denied"
	// MaxSecret bounds a file that the masters hand to hosts, in bytes.
	MaxSecret = 64 << 10
	// HostLife is how long the certificates of a joined host are valid.
	HostLife = 90 * 24 * time.Hour
)

// HostRoles returns the certificates that a host of a role gets; none if it is no role of a host.
// A client's gateway goes without one of its own, by which it could sign for any S3 key.
func (r Role) HostRoles() []Role {
	return map[Role][]Role{
		Client: {Client},
		Worker: {Client, Gateway, Worker},
		Master: {Client, Gateway, Worker, Admin, Master},
	}[r]
}

// Includes reports whether a host of this role has all that one of another has.
func (r Role) Includes(other Role) bool { return slices.Contains(r.HostRoles(), other) }

// Fingerprint is the ID of a public key or a certificate, in DER.
func Fingerprint(der []byte) string {
	sum := sha256.Sum256(der)
	return hex.EncodeToString(sum[:])
}

var validJoinToken = regexp.MustCompile(`^millrace_join_([0-9a-f]{64})_([0-9a-f]{64})$`)

// JoinToken lets a host recognize its cluster, and the cluster the host.
type JoinToken struct {
	Authority string // the Fingerprint of its certificate
	Secret    string // as NewToken returns it
}

// Encode returns the token as users copy it.
func (t JoinToken) Encode() string {
	return tokenPrefix + "join_" + t.Authority + "_" + t.Secret[len(tokenPrefix):]
}

// ParseJoinToken reads what Encode returns.
func ParseJoinToken(text string) (JoinToken, error) {
	m := validJoinToken.FindStringSubmatch(text)
	if m == nil {
		return JoinToken{}, errs.Errorf(errs.Invalid, "that is no join token, or only part of one").
			WithHint("`millrace hosts token` prints one, on the host of a master")
	}
	return JoinToken{Authority: m[1], Secret: tokenPrefix + m[2]}, nil
}

// FetchAuthority returns the certificate with a fingerprint, in PEM, from the chain that a master
// shows. It sends nothing, and proves nothing about that master. If the chain lacks the
// certificate, the error is errs.Permission.
func FetchAuthority(ctx context.Context, address, fingerprint string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	d := tls.Dialer{Config: &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true}} //nolint:gosec // as said above
	conn, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, errs.E(errs.Unavailable, "reach master", address, err).WithHint("name a host that has run `millrace init` or `join --master`")
	}
	defer func() { _ = conn.Close() }()
	for _, c := range conn.(*tls.Conn).ConnectionState().PeerCertificates {
		if Fingerprint(c.Raw) == fingerprint {
			return certificatePEM(c.Raw), nil
		}
	}
	return nil, errs.Errorf(errs.Permission, "%s belongs to another cluster", address)
}

func certificatePEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// HostRequest returns a certificate request for the HostKeyFile of a directory. It makes the key
// if there is none.
func HostRequest(dir string) ([]byte, error) {
	file := filepath.Join(dir, HostKeyFile)
	if absent(file) {
		if _, err := newKey(file); err != nil {
			return nil, err
		}
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, fmt.Errorf("%s holds no key in the PEM format", file)
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
}

func newKey(file string) (*ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return key, writePEM(file, 0o600, "PRIVATE KEY", der)
}

// SignHost returns the certificates of a host, in PEM and by role, and the ID of its key. Of the
// request, only the key counts. A master's certificate is followed by the authority's, for FetchAuthority.
func (a *Authority) SignHost(request []byte, role Role, name string, life time.Duration, hosts ...string) (all map[string][]byte, key string, _ error) {
	r, err := x509.ParseCertificateRequest(request)
	if err == nil {
		err = r.CheckSignature()
	}
	if err != nil {
		return nil, "", errs.E(errs.Invalid, "read the certificate request of", name, err)
	}
	all = map[string][]byte{}
	for _, each := range role.HostRoles() {
		c, err := a.template(each, name, hosts)
		if err != nil {
			return nil, "", err
		}
		der, err := a.certify(c, r.PublicKey, life)
		if err != nil {
			return nil, "", err
		}
		all[string(each)] = certificatePEM(der)
	}
	if role == Master {
		all[string(Master)] = append(all[string(Master)], a.Certificate()...)
	}
	return all, Fingerprint(r.RawSubjectPublicKeyInfo), nil
}

// Certificate returns the authority's own, in PEM.
func (a *Authority) Certificate() []byte { return certificatePEM(a.certificate.Raw) }

// Sealer returns the cipher for what only holders of the authority's key may read.
func (a *Authority) Sealer() (cipher.AEAD, error) {
	signing, ok := a.key.(*ecdsa.PrivateKey)
	if !ok {
		return nil, errors.New("the key of the authority is not one of `millrace init`")
	}
	secret, err := signing.Bytes()
	if err != nil {
		return nil, err
	}
	key, err := hkdf.Key(sha256.New, secret, nil, "Millrace secrets 1", 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}
