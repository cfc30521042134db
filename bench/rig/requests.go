package rig

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"

	"millrace/ufs"
)

// Requests are counts of requests that an S3 server answered.
type Requests struct {
	Gets   int64 // of objects
	Heads  int64 // of objects
	Others int64
}

// Sub returns the requests since an earlier count.
func (r Requests) Sub(o Requests) Requests {
	return Requests{Gets: r.Gets - o.Gets, Heads: r.Heads - o.Heads, Others: r.Others - o.Others}
}

// CountRequests sums up versitygw's access log to its present end.
func CountRequests(path string) (Requests, error) {
	all, err := countOperations(path, "")
	r := Requests{Gets: all["GetObject"], Heads: all["HeadObject"]}
	for _, n := range all {
		r.Others += n
	}
	r.Others -= r.Gets + r.Heads
	return r, err
}

// countOperations reads the access log: a line a request, in the layout of Amazon's
// server access logs, with operations named "s3_GetObject" and the key behind them.
// It counts the lines that have a text there.
func countOperations(path, text string) (map[string]int64, error) {
	all := map[string]int64{}
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return all, nil // nothing was asked yet
	} else if err != nil {
		return nil, err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		_, rest, found := strings.Cut(lines.Text(), " s3_")
		if !found || !strings.Contains(rest, text) {
			continue
		}
		operation, rest, _ := strings.Cut(rest, " ")
		switch key, _, _ := strings.Cut(rest, " "); {
		case strings.Contains(key, ufs.TempPrefix):
			operation = "Probe"
		case operation == "PutObject" && strings.HasSuffix(key, "/"):
			operation = "PutDirectory"
		}
		all[operation]++
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("access log: %w", err)
	}
	return all, nil
}
