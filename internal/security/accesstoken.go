package security

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"time"

	"millrace/internal/access"
)

const (
	// PassLife is how long an access token is valid.
	PassLife = 15 * time.Minute
	// MaxPass bounds an encoded access token, in bytes: it goes into the hello of the data
	// plane.
	MaxPass = 8 << 10
	// tokenContext goes before what is signed, so that no other signature of a master's key is
	// valid for an access token.
	tokenContext = "Millrace pass 1\x00" //nolint:gosec // no secret
)

// Pass is an access token: a master's signed statement to workers of what its holder may read
// and write. It is a secret, and is sent only where a connection is Private.
type Pass struct {
	Rights access.Rights // at the levels Read and Write
	Expiry time.Time
}

// An access token is encoded in DER, as certificates are. It is signed with the key of the
// master's certificate and brings that along, so that workers need nothing but the authority.
type (
	signedMessage struct{ Content, Signature, Chain []byte }

	tokenContent struct {
		Name   []byte
		Paths  [][]byte
		Expiry int64 // Unix ms
		// Writes are the indexes of the paths that may be written, too.
		Writes []int `asn1:"optional"`
	}
)

// signing returns how the key of a certificate signs.
func signing(c *x509.Certificate) (x509.SignatureAlgorithm, crypto.Hash) {
	switch c.PublicKeyAlgorithm {
	case x509.RSA:
		return x509.SHA256WithRSA, crypto.SHA256
	case x509.Ed25519:
		return x509.PureEd25519, 0
	default:
		return x509.ECDSAWithSHA256, crypto.SHA256
	}
}

// SignPass encodes and signs an access token. Only a master's signature is valid.
func (t Transport) SignPass(p Pass) ([]byte, error) {
	c := tokenContent{Name: []byte(p.Rights.Name), Expiry: p.Expiry.UnixMilli()}
	for i, g := range p.Rights.Grants {
		c.Paths = append(c.Paths, []byte(g.Path))
		if g.Level >= access.Write {
			c.Writes = append(c.Writes, i)
		}
	}
	content, err := asn1.Marshal(c)
	if err != nil {
		return nil, err
	}
	b, err := t.material().sign(tokenContext, content)
	if len(b) > MaxPass {
		return nil, fmt.Errorf("the access token of %s has %d bytes with the master's certificates, at most %d are allowed: grant fewer paths", p.Rights.Name, len(b), MaxPass)
	}
	return b, err
}

// VerifyPass decodes an access token that a master of this cluster has signed, and that has not
// expired. Any other is errs.Permission.
func (t Transport) VerifyPass(b []byte) (Pass, error) {
	c, err := t.material().tokenContent(b)
	if err != nil {
		return Pass{}, refusal(fmt.Errorf("the access token is invalid: %w", err))
	}
	p := Pass{Rights: access.Rights{Name: string(c.Name)}, Expiry: time.UnixMilli(c.Expiry).UTC()}
	if time.Now().After(p.Expiry) {
		return Pass{}, refusal(fmt.Errorf("the access token of %s expired at %s", c.Name, p.Expiry.Format(time.RFC3339))).
			WithHint("no master has renewed it, or the clocks differ")
	}
	for i, path := range c.Paths {
		level := access.Read
		if slices.Contains(c.Writes, i) {
			level = access.Write
		}
		p.Rights.Grants = append(p.Rights.Grants, access.Grant{Level: level, Path: string(path)})
	}
	return p, nil
}

func (m *material) tokenContent(b []byte) (c tokenContent, _ error) {
	content, err := m.signedContent(tokenContext, b)
	if err == nil {
		_, err = asn1.Unmarshal(content, &c)
	}
	return c, err
}

// sign encodes content with a signature that is valid for one purpose.
func (m *material) sign(purpose string, content []byte) ([]byte, error) {
	if m == nil || m.certificate == nil {
		return nil, errors.New("there is no certificate to sign with")
	}
	_, hash := signing(m.chain[0])
	signature, err := crypto.SignMessage(m.certificate.PrivateKey.(crypto.Signer), rand.Reader, append([]byte(purpose), content...), hash)
	if err != nil {
		return nil, err
	}
	return asn1.Marshal(signedMessage{content, signature, slices.Concat(m.certificate.Certificate...)})
}

// signedContent returns what a master of this cluster has signed for a purpose.
func (m *material) signedContent(purpose string, b []byte) ([]byte, error) {
	if m == nil {
		return nil, errors.New("security is off")
	}
	var s signedMessage
	if rest, err := asn1.Unmarshal(b, &s); err != nil || len(rest) > 0 || len(b) > MaxPass {
		return nil, errors.New("it is malformed")
	}
	chain, err := x509.ParseCertificates(s.Chain)
	if err == nil {
		_, err = m.verify(chain, Master)
	}
	if err != nil {
		return nil, err
	}
	algorithm, _ := signing(chain[0])
	if chain[0].CheckSignature(algorithm, append([]byte(purpose), s.Content...), s.Signature) != nil {
		return nil, errors.New("its signature is wrong")
	}
	return s.Content, nil
}
