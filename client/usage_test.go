package client

import (
	"testing"

	"millrace/block"
	"millrace/client/internal/predict"
)

func TestUsageOfAFile(t *testing.T) {
	const page = block.PageSize
	for name, c := range map[string]struct {
		size     int64
		reads    [][2]int64 // offset and length
		prefix   int64
		reported string
	}{
		"unread":       {100, nil, 0, "never"},
		"whole":        {100, [][2]int64{{0, 100}}, 100, "at once"},
		"out of order": {3 * page, [][2]int64{{page, 2 * page}, {0, page}}, 3 * page, "at once"},
		"huge":         {1 << 40, [][2]int64{{0, 2 * predict.MaxPrefix}}, predict.MaxPrefix, "at once"},
		"header":       {9 * page, [][2]int64{{0, 8}, {5 * page, 8}}, page, "at close"},
		"footer":       {9 * page, [][2]int64{{8 * page, 8}}, 0, "never"},
		"probe":        {9 * page, [][2]int64{{0, 1}}, 0, "at close"},
	} {
		u, reported := usage{to: &readAhead{}, entry: &Entry{Size: c.size}}, "never"
		for _, r := range c.reads {
			u.read(r[0], int(r[1]), 0)
		}
		if u.reported.Load() {
			reported = "at once"
		} else if u.close(); u.reported.Load() {
			reported = "at close"
		}
		if u.prefix() != c.prefix || reported != c.reported {
			t.Errorf("%s: %d bytes, reported %s; want %d, %s", name, u.prefix(), reported, c.prefix, c.reported)
		}
	}
}
