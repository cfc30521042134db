package e2e_test

import (
	"path/filepath"
	"testing"

	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/disk"
)

// TestMastersDiskFull: while others have filled the disk of masters, reads go on,
// also after a crash; what would be written is refused with the reason; and with
// room again all is well.
func TestMastersDiskFull(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Fuse, testenv.Root) // to mount
	for name, c := range map[string]struct {
		args []string
		size int64
	}{"one master": {nil, 100 << 20}, "three": {[]string{"--num-masters=3"}, 300 << 20}} {
		t.Run(name, func(t *testing.T) {
			if name == "three" {
				testmode.Long(t)
			}
			t.Parallel()
			small, err := disk.NewSmall(filepath.Join(t.TempDir(), "disk"), c.size)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := small.Close(); err != nil {
					t.Error(err)
				}
			})
			// A gateway would have other addresses after a start with other ports, to be written.
			u := newUpOf(t, localDir(t), nil, false, append(c.args, "--cache", t.TempDir()+":64MiB", "--no-gateway")...)
			u.Data = filepath.Join(small.Dir, "d")
			u.start()
			for _, a := range []struct{ flag, role, name string }{
				{"--master-port", "master-0", "grpc"},
				{"--raft-port", "master-0", "raft"},
				{"--master-http-port", "master-0", "http"},
				{"--worker-port", "worker-0", "grpc"},
				{"--data-port", "worker-0", "data"},
				{"--worker-http-port", "worker-0", "http"},
			} { // as without --random-ports, where the same ones are had again
				if c.args == nil {
					u.Args = append(u.Args, a.flag, portOf(t, u.address(a.role, a.name)))
				}
			}
			free, err := small.Fill()
			if err != nil {
				t.Fatal(err)
			}
			other := localDir(t)
			for again := range 2 {
				if again > 0 {
					u.kill()
					u.start()
				}
				_, err := u.try("ufs", "add", "/other", other)
				says(t, err, "the disk of master", "is full", "reads continue", small.Dir)
				_, err = u.try("load", "/")
				says(t, err, "is full")
				if got := u.run("cat", "/f"); got != "hello\n" {
					t.Errorf("it reads %q", got)
				}
			}
			if err := free(); err != nil {
				t.Fatal(err)
			}
			u.run("ufs", "add", "/other", other)
			u.run("load", "/")
			u.stop()
		})
	}
}
