package testenv

import (
	"bytes"
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"time"
)

// Fault is what a CountingProxy does to one request. The zero Fault lets it
// pass. Fields combine: a request may be delayed and then refused.
type Fault struct {
	// Hold keeps the request back until it is closed or the client gives up.
	Hold <-chan struct{}
	// Delay keeps the request back for a time.
	Delay time.Duration
	// Disconnect closes the client's connection without an answer.
	Disconnect bool
	// Status answers with this HTTP status instead of asking the server, with
	// an S3 error document of Code, "InternalError" if that is empty.
	Status int
	Code   string
	// Cut ends the server's answer after this many bytes of body and closes
	// the connection; 0 leaves the answer whole. To cut at once, use CutAll.
	Cut int64
	// SetHeaders are set in the server's answer; an empty value deletes.
	SetHeaders map[string]string
	// Modify changes the server's answer in any other way.
	Modify func(resp *http.Response)
	// LoseAnswer lets the server do what is asked, and then closes the client's
	// connection without an answer.
	LoseAnswer bool
	// Blank answers 200 without an ETag and with a body of blanks, as S3 does when it is
	// cut off before the result. The server is asked only if LoseAnswer is set too.
	Blank bool
	// Late takes the whole request and closes the client's connection without an
	// answer. It is given a function that delivers the request to the server, whenever
	// the test wants, and returns the status of the answer.
	Late func(deliver func() int)
	// UploadRate is how many bytes of the request's body pass in a second; 0 is no bound.
	UploadRate int64
	// DropHeaders are taken out of the request, as if the server ignored them. They
	// must not be signed.
	DropHeaders []string
	// Body replaces the request's body by one of the same length.
	Body func(io.ReadCloser) io.ReadCloser
}

// CutAll as Fault.Cut sends the head of the answer and nothing of its body.
const CutAll int64 = -1

// before does what happens ahead of the server. It reports whether the server
// is to be asked.
func (f Fault) before(w http.ResponseWriter, r *http.Request, x *exchange) bool {
	if f.Hold != nil {
		select {
		case <-f.Hold:
		case <-r.Context().Done():
			return false
		}
	}
	if f.Delay > 0 {
		timer := time.NewTimer(f.Delay)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-r.Context().Done():
			return false
		}
	}
	if f.Disconnect {
		panic(http.ErrAbortHandler) // net/http's way to close the connection
	}
	f.alter(r)
	if f.Blank && !f.LoseAnswer {
		_, _ = io.Copy(io.Discard, r.Body) // a client that is gone needs no answer
		x.answered(http.StatusOK)
		answerBlank(w)
		return false
	}
	if f.Status == 0 {
		return true
	}
	// A client that is cut off while it sends may not see the answer.
	if r.Header.Get("Expect") == "" {
		_, _ = io.Copy(io.Discard, r.Body)
	}
	x.answered(f.Status)
	code := f.Code
	if code == "" {
		code = "InternalError"
	}
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(f.Status)
	if r.Method != http.MethodHead {
		// The client may be gone; then there is nobody to tell.
		_, _ = fmt.Fprintf(w, `<?xml version="1.0" encoding="UTF-8"?><Error><Code>%s</Code><Message>injected</Message></Error>`, code)
	}
	return false
}

func answerBlank(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "application/xml")
	_, _ = io.WriteString(w, xml.Header+"    ") // the client may be gone
}

// alter changes the request on its way.
func (f Fault) alter(r *http.Request) {
	for _, name := range f.DropHeaders {
		r.Header.Del(name)
	}
	if f.Body != nil {
		r.Body = f.Body(r.Body)
	}
	if f.UploadRate > 0 {
		r.Body = &slowBody{ReadCloser: r.Body, rate: f.UploadRate}
	}
}

// withhold passes a request to next, now or later, and keeps its answer from the client.
func (f Fault) withhold(next http.Handler, w http.ResponseWriter, r *http.Request) {
	if body, err := io.ReadAll(r.Body); err == nil {
		kept := r.Clone(context.WithoutCancel(r.Context()))
		kept.Header.Del("Expect")
		kept.Body = io.NopCloser(bytes.NewReader(body))
		deliver := func() int {
			answer := httptest.NewRecorder()
			next.ServeHTTP(answer, kept)
			return answer.Code
		}
		if f.Late != nil {
			f.Late(deliver)
		} else {
			deliver()
		}
	}
	if !f.Blank {
		panic(http.ErrAbortHandler)
	}
	answerBlank(w)
}

// slowBody yields so many bytes in a second.
type slowBody struct {
	io.ReadCloser
	rate int64
}

func (b *slowBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p[:min(int64(len(p)), b.rate/10+1)])
	<-time.After(time.Duration(int64(n) * int64(time.Second) / b.rate))
	return n, err
}

// after does what happens to the server's answer.
func (f Fault) after(resp *http.Response) {
	for k, v := range f.SetHeaders {
		if v == "" {
			resp.Header.Del(k)
			continue
		}
		resp.Header.Set(k, v)
	}
	switch {
	case f.Cut > 0:
		resp.Body = &cutBody{ReadCloser: resp.Body, left: f.Cut}
	case f.Cut < 0:
		resp.Body = &cutBody{ReadCloser: resp.Body}
	}
	if f.Modify != nil {
		f.Modify(resp)
	}
}

// cutBody fails after some bytes, on which the proxy drops the connection.
type cutBody struct {
	io.ReadCloser
	left int64
}

func (b *cutBody) Read(p []byte) (int, error) {
	if b.left <= 0 {
		return 0, io.ErrUnexpectedEOF
	}
	n, err := b.ReadCloser.Read(p[:min(int64(len(p)), b.left)])
	b.left -= int64(n)
	return n, err
}
