package doctor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"millrace/fuse"
	"millrace/gateway/health"
	"millrace/internal/daemon"
	"millrace/internal/security"
	"millrace/launch/process"
)

// checkMounts checks the FUSE mounts of this host.
func (s *section) checkMounts(ctx context.Context, places []fuse.Place) {
	if len(places) == 0 {
		s.OK("mounts", "there are none on this host")
	}
	for _, p := range places {
		s.checkMount(ctx, p)
	}
}

func (s *section) checkMount(ctx context.Context, p fuse.Place) {
	check := "mount " + p.MountPoint
	var st unix.Statfs_t
	if err := unix.Statfs(p.MountPoint, &st); errors.Is(err, unix.ENOTCONN) {
		s.Problem(check, "its process is gone", "umount -l "+p.MountPoint+", and mount again")
		return
	} else if err != nil && !errors.Is(err, unix.EACCES) && !errors.Is(err, unix.EIO) { // EIO: the cluster has not told it the free space
		s.Problem(check, err.Error(), "check the mount's log")
		return
	}
	address, ok := s.mountAddress(p)
	if !ok && !s.owns(p) {
		s.OK(check, "%s of the namespace; its counters are not checked: uid %d mounted it", p.Path, p.UID)
		return
	}
	if !ok {
		s.Warn(check, p.Path+" of the namespace; the address of its metrics is not known", "name its data directory with --data-dir, or as fuse.data_dir")
		return
	}
	resp, err := get(ctx, s.security, "http://"+address+"/metrics")
	if resp.refused {
		s.OK(check, "%s of the namespace; its counters are not checked: %v", p.Path, err)
		return
	}
	if err != nil {
		s.Warn(check, "its counters cannot be fetched: "+err.Error(), "run the doctor on its host, as the user who mounted it")
		return
	}
	s.reportOpens(check, p.Path, opensOf(resp.body))
}

// openKind is the labels of millrace_fuse_opens_total.
type openKind struct{ mode, reason string }

// opensOf parses the counters of opens from the text of /metrics.
func opensOf(metrics string) map[openKind]int64 {
	opens := map[openKind]int64{}
	for line := range strings.Lines(metrics) {
		var w openKind
		rest, ok := strings.CutPrefix(strings.TrimSpace(line), "millrace_fuse_opens_total{")
		if !ok {
			continue
		}
		labels, value, ok := strings.Cut(rest, "} ")
		n, err := strconv.ParseFloat(value, 64)
		if !ok || err != nil {
			continue
		}
		for label := range strings.SplitSeq(labels, ",") {
			switch name, quoted, _ := strings.Cut(label, "="); name {
			case "mode":
				w.mode = strings.Trim(quoted, `"`)
			case "reason":
				w.reason = strings.Trim(quoted, `"`)
			}
		}
		if n > 0 {
			opens[w] += int64(n)
		}
	}
	return opens
}

// reportOpens reports how many opens used passthrough. It warns about those that did not
// for a reason that the operator can fix.
func (s *section) reportOpens(check, path string, opens map[openKind]int64) {
	passed := int64(0)
	copied := map[string]int64{}
	for way, n := range opens {
		if way.mode == "passthrough" {
			passed += n
		} else {
			copied[way.reason] += n
		}
	}
	parts := []string{fmt.Sprintf("%s of the namespace; opens: %d by passthrough", path, passed)}
	advice := ""
	for _, reason := range slices.Sorted(maps.Keys(copied)) {
		why, what := copyReason(reason)
		parts = append(parts, fmt.Sprintf("%d copied since %s", copied[reason], why))
		if advice == "" {
			advice = what
		}
	}
	detail := strings.Join(parts, ", ")
	if advice != "" {
		s.Warn(check, detail, advice)
		return
	}
	s.OK(check, "%s", detail)
}

// copyReason explains why opens did not use passthrough, with advice if there is a remedy.
func copyReason(reason string) (why, advice string) {
	switch reason {
	case "switched_off":
		return "passthrough is switched off", "mount with -o passthrough=auto"
	case "not_offered":
		return "the kernel does not offer passthrough to it", "see the checks of passthrough and of the cache directories"
	case "no_descriptor":
		return "no worker of this host gave a descriptor", "let the worker give them to the mount's user: worker.descriptor_uids"
	case "not_cached":
		return "they were not wholly cached on this host", ""
	case "not_alone":
		return "their cached file holds more than this version", ""
	case "open_before":
		return "they were already open without passthrough", ""
	case "empty":
		return "they are empty", ""
	case "following":
		return "they are small native or write-back files, or are changed in place", ""
	case "no_open":
		return "the mount has the option no_open", ""
	default:
		return reason, ""
	}
}

// mountAddress returns the HTTP address of a local mount.
func (s *section) mountAddress(p fuse.Place) (string, bool) {
	for _, dir := range append(slices.Clone(s.DataDirs), s.Settings.FUSE.DataDir) {
		if address, ok := addressIn(process.MountDir(dir, p.MountPoint), "mount", "http"); ok {
			return address, true
		}
		// The data directory of an `up` has one mount, which is recognized by its master.
		if master, ok := addressIn(dir, "master", "grpc"); ok && slices.Contains(p.Masters, master) {
			return addressIn(dir, "mount", "http")
		}
	}
	return "", false
}

// answer is the response of a role's HTTP server.
type answer struct {
	body    string
	refused bool // this user is not authorized
}

// get fetches a page from a role's HTTP server.
func get(ctx context.Context, through security.Transport, url string) (answer, error) {
	ctx, cancel := context.WithTimeout(ctx, health.Patience)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return answer{}, err
	}
	resp, err := daemon.OpsClient(through).Do(req)
	if err != nil {
		return answer{}, err
	}
	defer resp.Body.Close()
	const most = 16 << 20
	b, err := io.ReadAll(io.LimitReader(resp.Body, most))
	refused := resp.StatusCode == http.StatusForbidden
	if refused {
		err = errors.New(strings.TrimSpace(string(b)))
	}
	return answer{string(b), refused}, err
}
