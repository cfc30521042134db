package webhdfs

import (
	"bufio"
	"context"
	"encoding/json"
	"iter"
	"net/http"
	"path"
	"strings"

	"millrace/client"
	"millrace/internal/errs"
)

// batchSize is the number of entries in an answer to LISTSTATUS_BATCH, as in HDFS.
const batchSize = 1000

// children lists the request's path. A file lists itself.
func (d describer) children(ctx context.Context, c *call, o client.ListOptions) iter.Seq2[*client.Entry, error] {
	return func(yield func(*client.Entry, error) bool) {
		for e, err := range c.who.List(ctx, d.client, c.path, o) {
			if errs.KindOf(err) == errs.NotDir {
				e, err = d.stat(ctx, c)
			}
			if !yield(e, asLookup(err)) {
				return
			}
		}
	}
}

// list answers LISTSTATUS, as a stream.
func (d describer) list(ctx context.Context, c *call) error {
	out, separator := bufio.NewWriterSize(lateHeaders{c}, 64<<10), ""
	_, _ = out.WriteString(`{"FileStatuses":{"FileStatus":[`) // an error stays
	encoder := json.NewEncoder(out)
	for e, err := range d.children(ctx, c, client.ListOptions{}) {
		if err != nil {
			return err
		}
		_, _ = out.WriteString(separator)
		if err := encoder.Encode(d.statusOf(ctx, c, e)); err != nil {
			return err
		}
		separator = ","
	}
	_, _ = out.WriteString("]}}")
	return out.Flush()
}

// lateHeaders begins an answer with its first bytes, so that an earlier error still gets a status.
type lateHeaders struct{ c *call }

func (l lateHeaders) Write(p []byte) (int, error) {
	if l.c.status == 0 {
		l.c.begin(http.StatusOK, typeJSON, -1)
	}
	return l.c.w.Write(p)
}

// listBatch answers LISTSTATUS_BATCH.
//
// The client names only the last entry that it got, which may be gone by now. In our order the
// directory "a" comes after "a.txt", and the file "a" before it. So a batch does not end where that
// makes a difference, and the next one begins where the file would be.
func (d describer) listBatch(ctx context.Context, c *call) error {
	after, o := c.query.Get("startafter"), client.ListOptions{Ordered: true}
	if strings.Contains(after, "/") {
		return invalid("startAfter", after)
	}
	if after != "" {
		o.After = strings.TrimSuffix(c.path, "/") + "/" + after
	}
	batch, remaining := []fileStatus{}, 0
	var last, beforeLast string
	for e, err := range d.children(ctx, c, o) {
		if err != nil {
			return err
		}
		if len(batch) >= batchSize && beforeLast < last {
			remaining = 1 // at least
			break
		}
		if e.Path != o.After {
			batch, beforeLast, last = append(batch, d.statusOf(ctx, c, e)), last, path.Base(e.Path)
		}
	}
	return c.reply("DirectoryListing", object{"partialListing": object{"FileStatuses": object{"FileStatus": batch}}, "remainingEntries": remaining})
}
