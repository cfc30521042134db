package process

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"millrace/internal/daemon"
	"millrace/internal/security"
)

// A paused process never answers. A probe is repeated, so it gives up soon; a measurement must
// succeed on a busy host too.
const (
	probeTimeout  = 2 * time.Second
	metricTimeout = 20 * time.Second
)

// ask returns what the HTTP server of a role says, HOST:PORT, about a path.
func ask(ctx context.Context, through security.Transport, address, path string, timeout time.Duration) (status int, text string, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, http.NoBody)
	if err != nil {
		return 0, "", err
	}
	resp, err := daemon.OpsClient(through).Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(b), err
}

// CheckReady returns nil when the role whose HTTP server listens at HOST:PORT says that
// it is ready, else what it says. That is no secret in any mode of security.
func CheckReady(ctx context.Context, address string) error {
	status, text, err := ask(ctx, security.Transport{}, address, "/readyz", probeTimeout)
	if err == nil && status != http.StatusOK {
		err = errors.New(strings.TrimSpace(text))
	}
	return err
}

// Get returns what its HTTP server has at a path.
func (p *Role) Get(ctx context.Context, path string) (string, error) {
	return p.get(ctx, path, probeTimeout)
}

func (p *Role) get(ctx context.Context, path string, timeout time.Duration) (string, error) {
	status, text, err := ask(ctx, p.Security, p.HTTP, path, timeout)
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("%s of %s: status %d: %s", path, p.Name, status, strings.TrimSpace(text))
	}
	return text, err
}

// Metric returns the sum over all labels of one of its metrics.
func (p *Role) Metric(ctx context.Context, name string) (float64, error) {
	text, err := p.get(ctx, "/metrics", metricTimeout)
	if err != nil {
		return 0, err
	}
	sum, err := sumOf(text, name)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", p.Name, err)
	}
	return sum, nil
}

// ErrNoMetric says that a role does not export a metric, or no such series of it yet.
var ErrNoMetric = errors.New("there is no metric")

// sumOf adds the values of a metric in Prometheus' text format. It must be
// there.
func sumOf(text, name string) (sum float64, err error) {
	found := false
	for line := range strings.Lines(text) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok || !strings.HasPrefix(rest, " ") && !strings.HasPrefix(rest, "{") {
			continue
		}
		value := strings.TrimSpace(rest[strings.LastIndexByte(rest, ' ')+1:])
		n, err := strconv.ParseFloat(value, 64)
		if err != nil {
			return 0, fmt.Errorf("metric %s: %w", name, err)
		}
		sum, found = sum+n, true
	}
	if !found {
		return 0, fmt.Errorf("%w %s", ErrNoMetric, name)
	}
	return sum, nil
}

// MountDir returns the directory of a mount's addresses, lock and log. Each mount point
// has one of its own below the data directory that the command is given, so that several
// mounts of a host need only different ports.
func MountDir(dataDir, point string) string {
	return filepath.Join(dataDir, url.PathEscape(strings.TrimPrefix(point, "/")))
}

// Addresses returns where a role listens, by the names that addresses.json of
// its data directory gives: "grpc", "http", "raft", "data". It is there soon
// after the start.
func Addresses(dataDir, role string) (map[string]string, error) {
	b, err := os.ReadFile(filepath.Join(dataDir, daemon.AddressesFile))
	if err != nil {
		return nil, err
	}
	var roles map[string]map[string]string
	if err := json.Unmarshal(b, &roles); err != nil {
		return nil, fmt.Errorf("%s: %w", daemon.AddressesFile, err)
	}
	for name, addresses := range roles {
		if strings.HasPrefix(name, role) {
			return addresses, nil
		}
	}
	return nil, fmt.Errorf("%s names no %s: %s", daemon.AddressesFile, role, b)
}
