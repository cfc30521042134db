package testenv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// Release is the commit that a release was built from. Clusters of each are upgraded
// to this build.
type Release string

// The releases. test/apidiff.sh reads the last one.
const (
	FirstRelease  Release = "d5c03a6c2f954458c5d9268c5594478643d6bbdf"
	SecondRelease Release = "50e7e1a8df017f5406b9122389f34641525dcb83"
	ThirdRelease  Release = "3e567cdb52a6e7479940e3d552cb39c39d9ad279"
	FourthRelease Release = "d706dbc8a394380a6a7678d4a88faac734d08ca2"
)

// Releases returns all of them, the oldest first.
func Releases() []Release { return []Release{FirstRelease, SecondRelease, ThirdRelease, FourthRelease} }

// AtLeast reports whether the release is the other one, or a later one.
func (r Release) AtLeast(other Release) bool {
	return slices.Index(Releases(), r) >= slices.Index(Releases(), other)
}

// repository returns the folder of the working tree that this program runs in.
func repository() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, ".git")); err == nil {
			return dir, nil
		}
		up := filepath.Dir(dir)
		if up == dir {
			return "", errors.New("this is no working tree of Git")
		}
		dir = up
	}
}

// checkReleased looks whether the history has the first release, and so all.
func checkReleased() error {
	root, err := repository()
	if err != nil {
		return err
	}
	out, err := exec.CommandContext(context.Background(), "git", "-C", root, "cat-file", "-e", string(FirstRelease)+"^{commit}").CombinedOutput()
	if err != nil {
		return fmt.Errorf("the history lacks commit %.7s (a clone that is not shallow has it): %w: %s", FirstRelease, err, out)
	}
	return nil
}

// Binary returns the millrace of the release. It is built from the
// repository's own history, once, and kept in .tools; that may need the network,
// as any build does.
func (r Release) Binary(ctx context.Context) (string, error) {
	root, err := repository()
	if err != nil {
		return "", err
	}
	binary := filepath.Join(root, ".tools", fmt.Sprintf("millrace-%.7s", r))
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	if err := checkReleased(); err != nil {
		return "", err
	}
	if err := os.MkdirAll(filepath.Dir(binary), 0o755); err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp("", "millrace-released-")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	// The binary appears whole, whoever else builds it at the same time.
	const build = `git -C "$0" archive "$1" | tar x -C "$2" && cd "$2" &&
		CGO_ENABLED=0 go build -trimpath -ldflags '-s -w -X main.version=released' -o "$3.$$" ./cmd/millrace && mv "$3.$$" "$3"`
	out, err := exec.CommandContext(ctx, "sh", "-c", build, root, string(r), dir, binary).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("build release %.7s: %w: %s", r, err, out)
	}
	return binary, nil
}
