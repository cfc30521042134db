package hadoop_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/hadoop"
	"millrace/test/harness"
)

// as returns a caller who is a user of this host, and claims to be root.
func (s *site) as(t *testing.T, uid int) caller {
	t.Helper()
	c := newCaller(t, s.base, &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		return testenv.DialAs(ctx, uid, network, address)
	}})
	c.query = "&user.name=root&doas=root"
	return c
}

func TestCallersWithoutSecurity(t *testing.T) {
	testenv.Require(t, testenv.Root)
	t.Parallel()
	s := newNativeSite(t, func(cfg *harness.Config) { cfg.Env = append(cfg.Env, "MILLRACE_SECURITY_READ_UIDS=4002") })
	wantText(t, s.as(t, 4003).send(t, "GET /?op=LISTSTATUS", ""), "AccessControlException", "read_uids")
	s.as(t, 4001).play(t, `
		PUT /d/f?op=CREATE < bytes
		GET /d?op=GETFILESTATUS => "owner":"4001"
		GET /?op=GETHOMEDIRECTORY => /user/4001
		GET /?op=GETDELEGATIONTOKEN => {"Token":null}`)
	reader := s.as(t, 4002)
	for _, change := range []string{
		"PUT /g?op=CREATE", "PUT /g?op=CREATE&data=true", "POST /d/f?op=APPEND&data=true", "POST /d/f?op=TRUNCATE&newlength=0", "PUT /e?op=MKDIRS",
		"PUT /d?op=RENAME&destination=/e", "DELETE /d/f?op=DELETE", "PUT /d/f?op=SETOWNER&owner=4002", "GET /d/f?op=CHECKACCESS&fsaction=-w-",
	} {
		wantText(t, reader.send(t, change, ""), "AccessControlException", "write_uids")
	}
	for _, header := range []string{"Origin: null", "Sec-Fetch-Site: cross-site", "Host: page.example:7791"} {
		wantText(t, s.send(t, "POST /d/f?op=TRUNCATE&newlength=0", "", header), "AccessControlException", "web page")
	}
	reader.play(t, "GET /d/f?op=OPEN => bytes")
	s.as(t, 4001).play(t, "PUT /d/f?op=SETPERMISSION&permission=600")
	wantText(t, reader.send(t, "GET /d/f?op=CHECKACCESS&fsaction=r--", ""), "AccessControlException", "mode")
}

// secureSite is a cluster that requires security, in which ann may write /home/ann.
type secureSite struct {
	*site

	authority string // its file
	token     client.Token
}

func newSecureSite(t *testing.T) (s secureSite) {
	t.Helper()
	s.site = newNativeSite(t, func(cfg *harness.Config) { cfg.Secure = true })
	s.authority = filepath.Join(s.AdminDir(), security.AuthorityFile)
	s.run(t, "mkdir", "-p", "/home/ann", "/home/bob")
	s.run(t, "access", "grant", "ann", "write", "/home/ann")
	must.OK(t, json.Unmarshal([]byte(s.run(t, "tokens", "create", "ann", "-o", "json")), &s.token))
	pem, err := os.ReadFile(s.authority)
	must.OK(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	s.caller = newCaller(t, "https://"+s.address(), &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}})
	return s
}

// delegationToken returns ann's token in Hadoop's form.
func (s secureSite) delegationToken(t *testing.T) string {
	t.Helper()
	var answer struct{ Token struct{ URLString string } }
	must.OK(t, json.Unmarshal([]byte(s.send(t, "GET /?op=GETDELEGATIONTOKEN&renewer="+strings.Repeat("r", 300), "", "Authorization: Bearer "+s.token.Secret)), &answer)) //nolint:musttag // the names are the protocol's
	return answer.Token.URLString
}

func TestTokens(t *testing.T) {
	t.Parallel()
	s := newSecureSite(t)
	s.play(t, `
		GET /?op=LISTSTATUS&user.name=root => has no delegation token
		GET /?op=LISTSTATUS&delegation=AAAAAA => InvalidToken
		GET /?op=LISTSTATUS&delegation=`+security.NewToken()+` => InvalidToken`)
	ann := s.caller
	ann.query = "&delegation=" + s.delegationToken(t)
	ann.play(t, `
		PUT /home/ann/d/f?op=CREATE < bytes
		GET /home/ann/d/f?op=OPEN => bytes
		GET /home?op=GETFILESTATUS => DIRECTORY
		GET /home/bob?op=GETFILESTATUS => AccessControlException
		GET /home/none?op=GETFILESTATUS => AccessControlException
		GET /home/ann/../bob/f?op=OPEN&data=true => Invalid path name
		GET /home/bob/f?op=OPEN&data=true => AccessControlException: Permission denied
		GET /home?op=GETCONTENTSUMMARY => AccessControlException
		PUT /home/ann/d?op=RENAME&destination=/home/bob => AccessControlException
		POST /home/ann/d/f?op=CONCAT&sources=/home/bob/f => AccessControlException
		PUT /home/ann/d/f?op=RENAME&destination=/home/ann => true
		PUT /?op=RENEWDELEGATIONTOKEN => "long"
		PUT /?op=CANCELDELEGATIONTOKEN`)
	if list := ann.send(t, "GET /home?op=LISTSTATUS", ""); !strings.Contains(list, "ann") || strings.Contains(list, "bob") {
		t.Errorf("ann sees %s", list)
	}
	plain := ann
	plain.base = "http://" + s.address()
	plain.play(t, "GET /home/ann/f?op=OPEN => use swebhdfs://")
	audit, err := os.ReadFile(filepath.Join(s.gateways[0].DataDir(), "audit.log"))
	must.OK(t, err)
	if wantText(t, string(audit), `"client/ann"`, "RENAME", "/home/ann/d/f /home/ann"); strings.Contains(string(audit), s.token.Secret) {
		t.Error("the audit log has the token")
	}
	if testing.Short() {
		return
	}
	s.run(t, "tokens", "revoke", s.token.ID)
	must.Eventually(t, "the token is refused", func() bool { return strings.HasPrefix(ann.send(t, "GET /home/ann/f?op=OPEN", ""), "InvalidToken") })
}

// The steps are those of docs/hadoop.md.
func TestSecureShell(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	s, j := newSecureSite(t), newJava(t, hadoop.Shell, nil)
	store := filepath.Join(t.TempDir(), "millrace.jks")
	keytool := exec.CommandContext(t.Context(), "keytool", "-importcert", "-noprompt", "-storetype", "jks", "-storepass", "public", "-file", s.authority, "-keystore", store)
	if out, err := keytool.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	j.Env = []string{"HADOOP_TOKEN=" + s.delegationToken(t)}
	must.OK(t, os.WriteFile(filepath.Join(j.Dir, "ssl-client.xml"),
		[]byte("<configuration><property><name>ssl.client.truststore.location</name><value>"+store+"</value></property></configuration>"), 0o600))
	files, uri := map[string][]byte{"f": random(3 << 20)}, "swebhdfs://"+s.address()
	j.fs(t, "-put", localTree(t, files), uri+"/home/ann/d")
	if got := j.fs(t, "-cat", uri+"/home/ann/d/f"); got != string(files["f"]) {
		t.Errorf("cat gives %d other bytes", len(got))
	}
	if _, err := j.Run(bounded(t), hadoop.FsShell, "-ls", uri+"/home/bob"); err == nil || !strings.Contains(err.Error(), "ann may not") {
		t.Errorf("ls of bob's: %v", err)
	}
}
