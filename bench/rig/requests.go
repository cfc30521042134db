package rig

import (
	"bufio"
	"errors"
	"io"
	"maps"
	"math"
	"os"
	"strings"

	"millrace/ufs"
)

// AccessLog counts the requests in versitygw's log: a line for each, in the layout of Amazon's server
// access logs, with operations named "s3_GetObject" and the key behind them.
type AccessLog struct {
	Path  string
	About string // only requests whose key or URL contains this text count

	offset int64 // of the first line that was not counted
	counts map[string]int64
}

// Count returns the requests so far by S3's names of operations, such as "UploadPart". The PUT of
// a directory marker counts as "PutDirectory", and Millrace's probe of the server as "Probe".
func (l *AccessLog) Count() (map[string]int64, error) {
	if l.counts == nil {
		l.counts = map[string]int64{}
	}
	f, err := os.Open(l.Path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	for lines := bufio.NewReader(io.NewSectionReader(f, l.offset, math.MaxInt64-l.offset)); ; {
		line, err := lines.ReadString('\n')
		if errors.Is(err, io.EOF) {
			return maps.Clone(l.counts), nil
		} else if err != nil {
			return nil, err
		}
		l.offset += int64(len(line))
		_, rest, found := strings.Cut(line, " s3_")
		if !found || !strings.Contains(rest, l.About) {
			continue
		}
		operation, rest, _ := strings.Cut(rest, " ")
		switch key, _, _ := strings.Cut(rest, " "); {
		case strings.Contains(key, ufs.TempPrefix):
			operation = "Probe"
		case operation == "PutObject" && strings.HasSuffix(key, "/"):
			operation = "PutDirectory"
		}
		l.counts[operation]++
	}
}
