package console

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"millrace/client"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
	"millrace/launch"
)

func TestRequestsHaveTheRightsOfTheirCallers(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{security.Required, security.Permissive} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			testRights(t, mode)
		})
	}
}

func testRights(t *testing.T, mode string) {
	ca := securitytest.New(t)
	plain := start(t, func(s *launch.Settings) {
		s.Security.Mode = mode
		must(0, ca.Trust(s.Security.Dir))
		for _, role := range []security.Role{security.Master, security.Worker, security.Admin} {
			must(0, ca.Issue(s.Security.Dir, role, "host", securitytest.Life))
		}
	})
	root := ca.Transport(security.Admin, "root")
	sdk, admin, nobody := plain.sdk(root), plain.through(root), plain.through(root.Relay())
	must(0, sdk.Grant(t.Context(), client.Grant{Name: "ann", Level: "load", Path: "/a"}))
	token := must(sdk.CreateToken(t.Context(), "ann", client.TokenOptions{}))
	byToken := nobody.with("Authorization", "Bearer "+token.Secret)

	job := "/jobs/" + field(admin.call(`POST /jobs {"paths":["/hidden"]}`, 201), "id")
	admin.call("POST /pin?path=/hidden", 200)
	for _, ann := range []cluster{byToken, plain.through(ca.Transport(security.Client, "ann"))} {
		ann.call("GET /session", 200, `"name":"ann"`)
		ann.call("POST /free?path=/a", 200)
		for _, path := range []string{"/ls?path=/", "/ls?path=/&recursive=true", "/status", "/jobs", "/rules", "/health?probe=true"} {
			if body := ann.call("GET "+path, 200); strings.Contains(body, "hidden") {
				t.Errorf("%s shows her %s", path, body)
			}
		}
		for _, request := range []string{
			"GET /ls?path=/hidden", "GET /stat?path=/hidden/x", "GET /du?path=/", "GET /cached?path=/hidden", "POST /free?path=/",
			"POST /pin?path=/a", "DELETE /rules?path=/hidden", `POST /jobs {"paths":["/hidden"]}`,
			"GET " + job, "GET " + job + "/events", "GET " + job + "/failures", "POST " + job + "/cancel", "POST " + job + "/retry",
		} {
			ann.call(request, 403, "ann may not")
		}
	}
	plain.with("Authorization", "Bearer "+token.Secret).call("GET /status", 401)

	must(0, sdk.RevokeToken(t.Context(), token.ID))
	strangers := []cluster{byToken, nobody.with("Authorization", "Bearer typo")}
	if mode == security.Required {
		strangers = append(strangers, nobody, plain)
		if resp, _ := plain.send("GET", "/", ""); resp.Header.Get("Location") != "https"+plain.url[len("http"):]+"/" {
			t.Errorf("without TLS: %s, %v", resp.Status, resp.Header)
		}
	} else {
		plain.call("GET /session", 200, `"name":"","role":""`)
	}
	complete := strings.NewReplacer("PATCH /jobs/{id}", "PATCH "+job+` {"bandwidth":0}`, "/jobs/{id}", job,
		"POST /jobs\n", `POST /jobs {"paths":["/a"]}`, "PATCH /rules", "PATCH /rules?path=/a {}", "\n", "")
	wantsPath := regexp.MustCompile(`(/(ls|stat|du|cached|free|pin|unpin|flush|pending)|DELETE /rules)$`)
	for _, stranger := range strangers {
		for _, route := range plain.spec.routes() {
			stranger.call(wantsPath.ReplaceAllString(complete.Replace(route+"\n"), "$0?path=/a"), 401)
		}
	}

	audit := string(must(os.ReadFile(filepath.Join(plain.data, "master", "audit.log"))))
	frees := regexp.MustCompile(`"who":"client/ann",.*"call":"Free","target":"/a"`).FindAllString(audit, -1)
	_, sinceStart, _ := strings.Cut(audit, `"call":"SetGrant"`) // `up` has bound the under-store as the master
	if len(frees) != 2 || strings.Contains(sinceStart, `"who":"master/`) || strings.Contains(audit, token.Secret) {
		t.Errorf("the audit log:\n%s", audit)
	}
}
