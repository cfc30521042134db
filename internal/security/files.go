package security

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// The files in Config.Dir beside those of the roles.
const (
	AuthorityFile = "ca.crt"
	tokenFile     = "token"
	anyRoleFiles  = "tls" // as cert-manager calls them
)

// errAbsent says that there is nothing to switch security on with.
var errAbsent = errors.New("`millrace certs issue` makes it")

// material is what the files held at one moment.
type material struct {
	authorities []*x509.Certificate
	roots       *x509.CertPool
	cluster     string // "": any of these authorities
	denied      string // the content of DeniedFile
	// A process has a certificate, a token, or neither.
	certificate *tls.Certificate
	chain       []*x509.Certificate
	self        Identity
	token       string
	secretFile  string // with the key or the token
}

// standsIn returns the roles whose certificates a process may use, the best one first. Tools
// are opened as Admin, mounts as Client.
func (r Role) standsIn() []Role {
	switch r {
	case Admin:
		return []Role{Admin, Client}
	case Client:
		return []Role{Client, Gateway}
	case Gateway:
		return []Role{Gateway, Client}
	default:
		return []Role{r}
	}
}

func (r Role) isMember() bool { return r == Master || r == Worker }

// absent reports whether a file is known not to be there.
func absent(file string) bool {
	_, err := os.Stat(file)
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// inHome reports whether Dir is the default.
func (c *Config) inHome() bool { return strings.HasSuffix(c.Dir, homeDir) }

// isForeign reports whether Dir is the default and somebody else's. A service may have inherited $HOME
// from whoever started it, and `sudo -E millrace up` makes ~/.millrace root's.
func (c *Config) isForeign(role Role) bool {
	dir := c.Dir
	if role.isMember() {
		dir = filepath.Dir(dir)
	}
	_, err := os.Stat(dir)
	return errors.Is(err, fs.ErrPermission) && c.inHome()
}

// readMaterial reads the files of a process of a role. With errAbsent, m is nil unless there is an authority.
func readMaterial(cfg *Config, role Role) (m *material, err error) {
	file := filepath.Join(cfg.Dir, AuthorityFile)
	if cfg.Dir == "" || absent(file) || cfg.isForeign(role) {
		return nil, fmt.Errorf("there is no %s; %w", file, errAbsent)
	}
	m = &material{cluster: cfg.Cluster}
	if m.authorities, err = ReadCertificates(file); errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("%w; give these files to this user, or name the user's own by security.dir", err)
	} else if err != nil {
		return nil, err
	}
	m.roots = poolOf(m.authorities)
	denied, err := os.ReadFile(filepath.Join(cfg.Dir, DeniedFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	m.denied = string(denied)
	if cfg.TokenFile != "" && !role.isMember() {
		return m, m.readToken(cfg.TokenFile)
	}
	for _, name := range append(role.standsIn(), anyRoleFiles) {
		if base := filepath.Join(cfg.Dir, string(name)); !absent(base + ".crt") {
			return m, m.readPair(base, role)
		}
	}
	if role.isMember() {
		return m, fmt.Errorf("there is no %s.crt in %s; %w", role, cfg.Dir, errAbsent)
	}
	if file := filepath.Join(cfg.Dir, tokenFile); !absent(file) {
		return m, m.readToken(file)
	}
	return m, nil
}

func (m *material) readToken(file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	m.token, m.secretFile = strings.TrimSpace(strings.TrimPrefix(string(text), "\ufeff")), file
	if !validToken.MatchString(m.token) {
		return fmt.Errorf("%s holds no token: want the one line that `millrace tokens create` prints", file)
	}
	return nil
}

func (m *material) readPair(base string, role Role) error {
	key := filepath.Join(filepath.Dir(base), HostKeyFile)
	if absent(key) {
		key = base + ".key"
	}
	pair, err := tls.LoadX509KeyPair(base+".crt", key)
	if errors.Is(err, fs.ErrPermission) && filepath.Base(key) == HostKeyFile {
		return fmt.Errorf("%w; run this with sudo, or ask for a token (`millrace tokens create`) and save it as ~/.millrace/security/token", err)
	}
	if err == nil {
		m.chain, err = x509.ParseCertificates(slices.Concat(pair.Certificate...))
	}
	if err == nil {
		want := AnyRole
		if role.isMember() {
			want = role
		}
		m.self, err = m.verify(m.chain, want)
	}
	if err != nil {
		return fmt.Errorf("%s.crt: %w", base, err)
	}
	m.certificate, m.secretFile, m.cluster = &pair, key, cmp.Or(m.cluster, m.self.Cluster)
	return nil
}

// ReadCertificates returns those in a PEM file, of which there is at least one.
func ReadCertificates(file string) (all []*x509.Certificate, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	text = []byte(strings.ReplaceAll(string(text), "\ufeff", ""))
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		all = append(all, c)
	}
	if len(all) == 0 || len(all) != strings.Count(string(text), "-----BEGIN CERTIFICATE-") {
		return nil, fmt.Errorf("%s holds no certificate in the PEM format, or one that is cut off", file)
	}
	return all, nil
}

// CheckPrivate says so if others than its owner may read or write a file with a secret.
func CheckPrivate(file string) error {
	if info, err := os.Stat(file); err == nil && info.Mode().Perm()&0o077 != 0 {
		return fmt.Errorf("%s holds a secret and has the mode %04o: chmod 0600 it", file, info.Mode().Perm())
	}
	return nil
}

// same reports whether nothing has changed. Either may be nil.
func (m *material) same(o *material) bool {
	if m == nil || o == nil {
		return m == o
	}
	return m.token == o.token && m.denied == o.denied && m.roots.Equal(o.roots) && slices.EqualFunc(m.chain, o.chain, (*x509.Certificate).Equal)
}
