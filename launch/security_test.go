package launch

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

func TestListeningBeyondLoopbackNeedsACertificate(t *testing.T) {
	ca := securitytest.New(t)
	none, trust, worker, client := t.TempDir(), ca.Config("", "").Dir, ca.Config(security.Worker, "w").Dir, ca.Config(security.Client, "c").Dir
	for _, tc := range []struct {
		mode, dir, role, address string
		refused                  bool
	}{
		{security.Auto, none, masterRole, "127.0.0.2:1", false},
		{security.Auto, none, masterRole, "[::1]:1", false},
		{security.Auto, none, masterRole, "[::]:1", true},
		{security.Auto, none, gatewayRole, "192.0.2.1:1", true},
		{security.Auto, trust, mountRole, "192.0.2.1:1", true},
		{security.Auto, worker, masterRole, "192.0.2.1:1", true},
		{security.Auto, worker, workerRole, "192.0.2.1:1", false},
		{security.Auto, client, csiRole, "0.0.0.0:1", false},
		{security.Permissive, none, workerRole, "192.0.2.1:1", true},
		{security.Off, none, masterRole, "[::]:1", false},
	} {
		s := &Settings{Security: security.Config{Mode: tc.mode, Dir: tc.dir}}
		err := s.checkExposed(t.Context(), tc.role, tc.address)
		namesBothWays := strings.Contains(fmt.Sprint(err), "give it certificates") && strings.Contains(fmt.Sprint(err), `security.mode = "off"`)
		if (err != nil) != tc.refused || tc.refused && !(errors.Is(err, errs.Invalid) && namesBothWays) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
