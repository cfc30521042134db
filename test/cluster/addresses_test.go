package cluster

import (
	"errors"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testmode"
)

// renumber stops the masters and workers, and starts them with other IP addresses.
func (r *replicated) renumber(t *testing.T, plan map[string]string) {
	t.Helper()
	for _, p := range slices.Concat(r.Workers(), r.Masters()) {
		must.OK(t, p.Terminate(waitTimeout))
	}
	must.OK(t, errors.Join(r.Renumber(plan), r.Start(bounded(t))))
}

// A mount that stays finds the cluster by a remount, and keeps its open file.
func TestAllAddressesChange(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 3, 3, nil, "copies=3")
	r.fill(t, "before")
	mount, data := r.mountOn(t, 0), content("log", 2000)
	log := openFile(t, mount.MountPoint+"/scratch/log", os.O_WRONLY|os.O_CREATE)
	must.OK(t, errors.Join(second(log.Write(data[:1000])), log.Sync()))

	plan := map[string]string{}
	for _, p := range slices.Concat(r.Masters(), r.Workers()) {
		ip, _, err := net.SplitHostPort(p.Address("grpc"))
		must.OK(t, err)
		dot := strings.LastIndex(ip, ".") + 1
		plan[ip] = ip[:dot] + "1" + ip[dot:]
	}
	r.renumber(t, plan)
	r.run(t, "remount", mount.MountPoint)
	must.OK(t, errors.Join(second(log.Write(data[1000:])), log.Close()))
	r.files["/scratch/log"] = data
	r.fill(t, "moved")

	r.renumber(t, r.Rotation())
	r.fill(t, "rotated")
	r.awaitCopies(t, 3)
	r.verify(t)
	r.checkReplicas(t)
}
