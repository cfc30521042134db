package httpd

import (
	"errors"
	"io"
	"net/http"
	"time"
)

// Body returns the body of a request. Its reads are os.ErrDeadlineExceeded if the client stalls.
func (s *Server) Body(w http.ResponseWriter, r *http.Request) io.Reader {
	return body{r.Body, http.NewResponseController(w), s.stall}
}

type body struct {
	from    io.Reader
	control *http.ResponseController
	stall   time.Duration
}

// Read implements io.Reader.
func (b body) Read(p []byte) (int, error) {
	_ = b.control.SetReadDeadline(time.Now().Add(b.stall)) // on a closed connection the read fails too
	n, err := b.from.Read(p)
	if errors.Is(err, io.EOF) {
		_ = b.control.SetReadDeadline(time.Time{}) // or it would end the request during its commit
	}
	return n, err
}
