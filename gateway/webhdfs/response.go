package webhdfs

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"millrace/gateway/internal/httpd"
)

const (
	typeJSON  = "application/json"
	typeBytes = "application/octet-stream"
	// keepAliveEvery is well below the minute after which Hadoop's client gives up on a silent server.
	keepAliveEvery = 15 * time.Second
)

// object is a JSON object.
type object = map[string]any

// begin sends the status and the headers. A negative length is not known.
func (c *call) begin(status int, contentType string, length int64) {
	c.w.Header().Set("Content-Type", contentType)
	if c.fromJava() {
		// The jars of Hadoop 3.5.0 that Spark ships lack the class that parses a type, and need none.
		c.w.Header()["Content-Type"] = nil
	}
	if length >= 0 {
		c.w.Header().Set("Content-Length", strconv.FormatInt(length, 10))
	}
	c.status = status
	c.w.WriteHeader(status)
}

// reply answers with an object of one field.
func (c *call) reply(name string, value any) error { return c.send(http.StatusOK, object{name: value}) }

func (c *call) send(status int, document object) error {
	body, err := json.Marshal(document)
	if err != nil {
		return err
	}
	c.begin(status, typeJSON, int64(len(body)))
	_, err = c.w.Write(body)
	return err
}

// done answers without a body, unless there is an error.
func (c *call) done(err error) error {
	if err == nil {
		c.begin(http.StatusOK, typeBytes, 0)
	}
	return err
}

// redirect answers the first request of an operation with the URL of the second, at a gateway. That
// has the same parameters, and some more.
func (c *call) redirect(ctx context.Context, gateway string, more url.Values) error {
	to := url.URL{Scheme: "http", Host: gateway, Path: pathPrefix + c.path}
	if httpd.PeerOf(ctx).TLS {
		to.Scheme = "https"
	}
	query := maps.Clone(c.query)
	maps.Copy(query, more)
	query.Set(paramData, "true")
	query.Set("op", c.op) // fsspec turns the URL of CREATE into that of APPEND
	query.Del("noredirect")
	query.Del("excludedatanodes")
	to.RawQuery = query.Encode()
	if c.word("noredirect") == "TRUE" {
		return c.reply("Location", to.String())
	}
	c.w.Header().Set("Location", to.String())
	c.begin(http.StatusTemporaryRedirect, typeBytes, 0)
	return nil
}

// keepAlive runs work that may take minutes, and must not touch the request or its answer. Meanwhile
// it sends interim responses, which clients skip, but which restart their read timeouts.
func (c *call) keepAlive(work func() error) error {
	if !c.r.ProtoAtLeast(1, 1) {
		return work()
	}
	ended := make(chan struct{})
	var ticking sync.WaitGroup
	defer ticking.Wait()
	defer close(ended)
	ticking.Go(func() {
		for {
			select {
			case <-ended:
				return
			case <-time.After(keepAliveEvery):
				c.w.WriteHeader(http.StatusContinue)
			}
		}
	})
	return work()
}
