package s3

import (
	"bytes"
	"encoding/xml"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// maxSilence is how long a client is left without a sign of life. Most wait for 30 s or more.
const maxSilence = 10 * time.Second

func numbered(name string, n int64) detail { return detail{name, strconv.FormatInt(n, 10)} }

func timed(name string, t time.Time) detail {
	if t.IsZero() {
		return detail{name, noTime}
	}
	return detail{name, t.UTC().Format(timeFormat)}
}

// elements writes those of the fields that have a value.
func elements(b *bytes.Buffer, fields ...detail) {
	for _, f := range fields {
		if f.value != "" {
			element(b, f.name, f.value)
		}
	}
}

// group writes an element that holds others.
func group(b *bytes.Buffer, name string, fields ...detail) {
	b.WriteString("<" + name + ">")
	elements(b, fields...)
	b.WriteString("</" + name + ">")
}

// result returns a document of fields.
func result(root string, fields ...detail) []byte { return resultWith(root, nil, fields...) }

// resultWith returns a document of fields, followed by elements that are XML already.
func resultWith(root string, rest []byte, fields ...detail) []byte {
	b := bytes.NewBufferString(xml.Header + "<" + root + xmlns + ">")
	elements(b, fields...)
	b.Write(rest)
	b.WriteString("</" + root + ">")
	return b.Bytes()
}

// heartbeat is how often a waiting client gets a byte, which is at least as often as the gateway
// expects one from its clients.
func (s *Server) heartbeat() time.Duration { return min(s.stall, maxSilence) }

// answerSlowly answers with the document that work returns, however long that takes. As S3 does,
// it sends the status 200 after a while and then spaces; a failure is then in the body alone.
func (c *call) answerSlowly(every time.Duration, work func() ([]byte, error)) error {
	done := make(chan struct{})
	var beating sync.WaitGroup
	beating.Go(func() { c.keepAlive(every, done) })
	body, err := func() ([]byte, error) {
		defer beating.Wait()
		defer close(done)
		return work()
	}()
	switch {
	case c.status == 0 && err != nil:
		return err
	case c.status == 0:
		c.setHeaders(c.late)
		return c.document(body)
	case err != nil:
		c.audit(err)
		e := apiErrorOf(writeError(err))
		body, c.status = e.document(c.r.URL.Path, c.id), e.status // metrics count it as what it is
	}
	_, err = c.w.Write(bytes.TrimPrefix(body, []byte(xml.Header)))
	return err
}

func (c *call) keepAlive(every time.Duration, done <-chan struct{}) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for text := xml.Header; ; text = " " {
		select {
		case <-done:
			return
		case <-tick.C:
		}
		if c.status == 0 {
			c.w.Header().Set("Content-Type", "application/xml")
			c.begin(http.StatusOK)
		}
		if _, err := io.WriteString(c.w, text); err != nil || http.NewResponseController(c.w).Flush() != nil {
			return // the client has left, which ends the request's context
		}
	}
}
