package main

import (
	"fmt"
	"io"
	"net/http"
	"sync"

	"millrace/internal/testenv"
)

// badAnswer is a way to cut the answer to a request that changes something.
type badAnswer struct {
	what  string
	fault testenv.Fault
}

// changeKind is a kind of such requests. One in every of them gets the next of answers, so
// that rare kinds get each, and a retry gets through.
type changeKind struct {
	name    string
	every   int
	answers []badAnswer
}

func changeKinds() []changeKind {
	closed := badAnswer{"connection closed, passed on", testenv.Fault{LoseAnswer: true}}
	withResult := []badAnswer{
		{"200 without a result, not passed on", testenv.Fault{Blank: true}},
		{"200 without a result, passed on", testenv.Fault{Blank: true, LoseAnswer: true}},
		closed,
	}
	withETag := []badAnswer{{"200 without an ETag, not passed on", testenv.Fault{Blank: true}}, closed}
	return []changeKind{
		{"CopyObject", 3, withResult},
		{"UploadPartCopy", 3, withResult},
		{"CompleteMultipartUpload", 3, withResult},
		{"PutObject", 10, withETag},
		{"UploadPart", 5, withETag},
		{"DeleteObject", 10, []badAnswer{closed}},
	}
}

// changeName returns the name of a request's changeKind, or "".
func changeName(r *http.Request) string {
	inUpload, copies := r.URL.Query().Has("uploadId"), r.Header.Get("X-Amz-Copy-Source") != ""
	switch put := r.Method == http.MethodPut; {
	case put && inUpload && copies:
		return "UploadPartCopy"
	case put && inUpload:
		return "UploadPart"
	case put && copies:
		return "CopyObject"
	case put:
		return "PutObject"
	case r.Method == http.MethodPost && inUpload:
		return "CompleteMultipartUpload"
	case r.Method == http.MethodDelete && !inUpload:
		return "DeleteObject"
	default:
		return ""
	}
}

// cutter cuts answers to changing requests, and counts them. It is safe for concurrent use.
type cutter struct {
	mu   sync.Mutex
	seen map[string]int    // requests, by kind
	cut  map[[2]string]int // by kind and answer
}

func newCutter() *cutter { return &cutter{seen: map[string]int{}, cut: map[[2]string]int{}} }

// decide is a hook for a proxy.
func (c *cutter) decide(r *http.Request, _ string) testenv.Fault {
	name := changeName(r)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, kind := range changeKinds() {
		if kind.name != name {
			continue
		}
		n := c.seen[name]
		if c.seen[name]++; n%kind.every == 0 {
			a := kind.answers[n/kind.every%len(kind.answers)]
			c.cut[[2]string{name, a.what}]++
			return a.fault
		}
	}
	return testenv.Fault{}
}

// print shows also what never happened.
func (c *cutter) print(w io.Writer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, _ = fmt.Fprintln(w, "cut answers of S3:") // nobody may be reading
	for _, kind := range changeKinds() {
		for _, a := range kind.answers {
			_, _ = fmt.Fprintf(w, "  %5d x %s: %s\n", c.cut[[2]string{kind.name, a.what}], kind.name, a.what) // nobody may be reading
		}
	}
}
