package peer

import (
	"errors"
	"os"
	"path/filepath"

	"millrace/internal/daemon"
	"millrace/launch/process"
)

// Millrace is `millrace up` without any option that changes its speed. Stop removes all
// its state, so every Start is cold.
func Millrace(name, binary string) Peer {
	return Peer{
		Name: name, Program: binary, Ready: "ready ", Unmounts: true,
		Mount: func(p Place) []string {
			args := []string{"up", "s3://" + p.Bucket, p.Point, "--data-dir", p.Dir, "--random-ports", "--ufs-opt", "endpoint=" + p.Endpoint.URL}
			if p.Writable {
				args = append(args, "--ufs-opt", "write=through")
			}
			return args
		},
		Warm: func(p Place, names ...string) ([]string, error) {
			master, err := process.Addresses(p.Dir, "master")
			args := []string{"load", "--masters", master["grpc"]}
			for _, name := range names {
				args = append(args, "/"+name)
			}
			return args, err
		},
		// The memory tier stays in /dev/shm, under a name that only this data
		// directory has.
		Clean: func(p Place) error {
			return errors.Join(os.RemoveAll(daemon.NameFor("/dev/shm", filepath.Join(p.Dir, "worker"))), os.RemoveAll(p.Dir))
		},
	}
}
