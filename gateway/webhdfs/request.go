package webhdfs

import (
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"

	"millrace/gateway/internal/httpd"
	"millrace/internal/errs"
)

const (
	pathPrefix = "/webhdfs/v1"
	// paramData marks the request that follows a redirect, as in Hadoop's HttpFS.
	paramData = "data"
)

// call is one request and what became of it.
type call struct {
	w     http.ResponseWriter
	r     *http.Request
	op    string
	path  string     // in the namespace, and clean
	query url.Values // with names in lower case
	who   caller

	// malformed is the error of the first parameter that could not be parsed. Handlers return it
	// when they have read theirs.
	malformed error
	// counted is how much of countBudget the answer has used.
	counted int

	status   int // 0: nothing was sent yet
	sent     httpd.Sent
	received int64
}

func (c *call) parse() (err error) {
	p, ok := strings.CutPrefix(c.r.URL.Path, pathPrefix)
	if !ok || p != "" && p[0] != '/' {
		return errs.Errorf(errs.Invalid, "this is a WebHDFS gateway, whose paths begin with %s/", pathPrefix)
	}
	if goesUp(p) {
		return errs.Errorf(errs.Invalid, `Invalid path name %.200q: it has ".."`, p)
	}
	c.path = path.Clean("/" + p)
	query, err := url.ParseQuery(c.r.URL.RawQuery)
	if err != nil { // whose text may quote a token
		return errs.Errorf(errs.Invalid, "the query is not URL-encoded")
	}
	c.query = make(url.Values, len(query))
	for name, values := range query {
		name = strings.ToLower(name)
		c.query[name] = append(c.query[name], values...)
	}
	return nil
}

// goesUp reports whether a path has "..", which HDFS refuses too. Cleaning it would have a
// missing name stand for its directory.
func goesUp(p string) bool { return strings.Contains(p+"/", "/../") }

// redirected reports whether this is the second request of an operation.
func (c *call) redirected() bool { return c.word(paramData) == "TRUE" }

// fromJava reports whether the caller seems to be Hadoop's own client.
func (c *call) fromJava() bool { return strings.Contains(c.r.UserAgent(), "Java/") }

// target returns what the audit log names as the object of the request.
func (c *call) target() string {
	return strings.TrimSpace(c.path + " " + c.query.Get("destination") + c.query.Get("sources"))
}

func invalid(name, value string) error {
	return errs.Errorf(errs.Invalid, "Invalid value for webhdfs parameter %q: %.200q", name, value)
}

func (c *call) reject(name string) {
	if c.malformed == nil {
		c.malformed = invalid(name, c.query.Get(name))
	}
}

// word returns a parameter whose case does not matter, in upper case.
func (c *call) word(name string) string { return strings.ToUpper(c.query.Get(name)) }

// words returns a set of words, which commas separate.
func (c *call) words(name string) []string {
	return strings.FieldsFunc(c.word(name), func(r rune) bool { return r == ',' || r == ' ' })
}

func (c *call) boolean(name string, otherwise bool) bool {
	switch c.word(name) {
	case "TRUE":
		return true
	case "FALSE":
		return false
	case "":
	default:
		c.reject(name)
	}
	return otherwise
}

// number returns a parameter that is not negative. Hadoop spells the absence of some as "null" or -1.
func (c *call) number(name string, otherwise int64) int64 {
	text := c.query.Get(name)
	if text == "" || text == "null" || text == "-1" && otherwise == -1 {
		return otherwise
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		c.reject(name)
	}
	return n
}

// umasked returns the bits that a umask has taken from a mode, and that a default ACL gives back.
func (c *call) umasked(mode uint32) uint32 {
	if c.query.Get("permission") == "" {
		return 0o22
	}
	unmasked, _ := strconv.ParseUint(c.query.Get("unmaskedpermission"), 8, 32) // Hadoop 2 sends none
	return uint32(unmasked) & 0o777 &^ mode
}

// permission returns the mode that the request names.
func (c *call) permission(otherwise uint32) uint32 {
	const name, most = "permission", 0o1777
	if c.query.Get(name) == "" {
		return otherwise
	}
	mode, err := strconv.ParseUint(c.query.Get(name), 8, 32)
	if err != nil || mode > most {
		c.reject(name)
	}
	return uint32(mode)
}

// absolute returns a path that the parameter has or lists, in its clean form.
func (c *call) absolute(name, p string) string {
	if !path.IsAbs(p) || goesUp(p) {
		c.reject(name)
	}
	return path.Clean(p)
}
