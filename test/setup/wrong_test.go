package setup

import (
	"regexp"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/hosts"
)

var founders = regexp.MustCompile(`\[\[master\.voter\]\]\nid = .*\nraft = .*\n`)

// TestNobodySaidWhere: tools without a configuration say what is missing.
func TestNobodySaidWhere(t *testing.T) {
	testenv.Require(t, testenv.Namespaces)
	n, err := hosts.New(t.Context(), t.TempDir())
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, n.Close()) })
	must.OK(t, n.Add(t.Context(), "a"))
	m := boot(t, n, "a", build(t))
	for options, hint := range map[string]bool{"": true, "--masters 127.0.0.1:7760": false} {
		_, err := m.sh(t.Context(), "MILLRACE_CLIENT_RETRY_FOR=100ms bin/millrace status "+options)
		if err == nil || strings.Contains(err.Error(), "no masters are configured") != hint {
			t.Errorf("with %q: %v", options, err)
		}
	}
}

// TestFileOfAnotherHost: the documented files are silently right on their hosts, and
// on another one it is said that they are not for it.
func TestFileOfAnotherHost(t *testing.T) {
	testenv.Require(t, testenv.Namespaces)
	todo := documented(t)
	n, err := hosts.New(t.Context(), t.TempDir())
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, n.Close()) })
	must.OK(t, n.Add(t.Context(), "a"))
	m := boot(t, n, "a", build(t))
	for _, s := range todo {
		if s.file != "/etc/millrace.toml" {
			continue
		}
		must.OK(t, m.write(t.Context(), s.file, s.text))
		out, err := m.sh(t.Context(), "bin/millrace config check /etc/millrace.toml 2>&1")
		must.OK(t, err)
		if s.hosts[0] == m.address {
			if strings.Count(string(out), `or set security.mode = "off"`) != 2 {
				t.Errorf("its own file without certificates: %s", out)
			}
			if said := m.run(t, `bin/millrace certs init --ca ca >/dev/null 2>&1; bin/millrace certs issue master,worker a --ca ca --dir /etc/millrace/security >/dev/null
				bin/millrace config check /etc/millrace.toml 2>&1`); said != "" {
				t.Errorf("its own file: %s", said)
			}
			alone := founders.ReplaceAllString(s.text, "")
			must.OK(t, m.write(t.Context(), s.file, alone))
			out, err = m.sh(t.Context(), "bin/millrace config check /etc/millrace.toml 2>&1")
			must.OK(t, err)
			if !strings.Contains(string(out), "master.voter: there is none") {
				t.Errorf("its own file without founders: %q", out)
			}
			continue
		}
		for _, want := range []string{
			"master.listen: " + s.hosts[0] + ":7760 is not an address of this host, which has " + m.address,
			"worker.data_listen: " + s.hosts[0] + ":7771 is not",
			"master.id: it is ",
		} {
			if !strings.Contains(string(out), want) {
				t.Errorf("the file of %s: there is no %q in\n%s", s.hosts[0], want, out)
			}
		}
	}
}
