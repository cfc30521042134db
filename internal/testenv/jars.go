package testenv

import (
	"context"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
)

// Jars returns the directory with the jars that a pom.xml names. Maven brings them the first time,
// and they are kept in the user's cache directory, below NAME-jars.
func Jars(ctx context.Context, name string, pom []byte) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	root := filepath.Join(cache, name+"-jars")
	dir := filepath.Join(root, strconv.FormatUint(uint64(crc32.ChecksumIEEE(pom)), 10))
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	if err := os.MkdirAll(root, 0o700); err != nil {
		return "", err
	}
	work, err := os.MkdirTemp(root, "tmp.")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(work) }() // it is in a cache
	if err := os.WriteFile(filepath.Join(work, "pom.xml"), pom, 0o600); err != nil {
		return "", err
	}
	mvn := exec.CommandContext(ctx, "mvn", "-q", "-B", "dependency:copy-dependencies", "-DincludeScope=runtime", "-DoutputDirectory=jars")
	mvn.Dir = work
	if out, err := mvn.CombinedOutput(); err != nil {
		return "", fmt.Errorf("get the jars of %s: %w\n%s", name, err, out)
	}
	if err := os.Rename(filepath.Join(work, "jars"), dir); err != nil && !os.IsExist(err) { // another process was faster
		return "", err
	}
	return dir, nil
}
