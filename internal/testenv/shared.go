package testenv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
)

// SharedS3 has S3 servers for all tests of a package, which make buckets with names of their own.
// Each starts when it is first needed. TestMain calls Run in place of that of M.
type SharedS3 struct {
	M *testing.M

	mu      sync.Mutex
	servers map[Need]*S3Process
	dirs    []string
}

// Server returns that of a kind: S3Server, MinIO or SeaweedFS. It is Require for it.
func (s *SharedS3) Server(tb testing.TB, kind Need) *S3 {
	tb.Helper()
	Require(tb, kind)
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.servers[kind]; p != nil {
		return p.S3
	}
	dir, err := os.MkdirTemp("", "millrace-s3-") //nolint:usetesting // it outlives the test
	if err != nil {
		tb.Fatal(err)
	}
	s.dirs = append(s.dirs, dir)
	launch := map[Need]func(context.Context, string) (*S3Process, error){S3Server: launchVersitygw, MinIO: LaunchMinIO, SeaweedFS: launchSeaweedFS}
	p, err := launch[kind](context.WithoutCancel(tb.Context()), dir)
	if err != nil {
		tb.Fatalf("start the S3 server: %v", err)
	}
	s.servers[kind] = p
	return p.S3
}

// Run runs the tests, stops the servers, and returns the exit status.
func (s *SharedS3) Run() int {
	s.servers = map[Need]*S3Process{}
	status := s.M.Run()
	var err error
	for _, p := range s.servers {
		err = errors.Join(err, p.Stop())
	}
	for _, dir := range s.dirs {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "stop the S3 servers:", err)
		return 1
	}
	return status
}
