package httpd

import (
	"net"
	"net/http"
	"net/netip"
	"strings"
)

// FromWebPage reports whether a browser says that it sends a request for a page, and not for its user.
func FromWebPage(r *http.Request) bool {
	site := r.Header.Get("Sec-Fetch-Site")
	return r.Header.Get("Origin") != "" || site != "" && site != "none"
}

// IsHostName reports whether NewHosts takes a name.
func IsHostName(name string) bool {
	_, err := netip.ParseAddr(name)
	return err != nil && name != "" && !strings.ContainsAny(name, ":/ ")
}

// Hosts knows the names under which the gateway is reached.
type Hosts []string // lower-case, with a dot in front

// NewHosts returns these names, and those of localhost.
func NewHosts(names []string) Hosts {
	list := Hosts{".s3.localhost", ".localhost"}
	for _, n := range names {
		list = append(list, "."+strings.ToLower(strings.TrimSuffix(n, ".")))
	}
	return list
}

// Find returns what a Host header has before one of the names. ours is false unless it ends with one
// of them, or is an IP address: a web page may have pointed its own name here (DNS rebinding).
func (h Hosts) Find(host string) (prefix string, ours bool) {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.TrimSuffix(host, ".")
	if host == "" || net.ParseIP(strings.Trim(host, "[]")) != nil {
		return "", true
	}
	lower := strings.ToLower(host)
	for _, name := range h {
		if lower == name[1:] {
			return "", true
		}
		if strings.HasSuffix(lower, name) {
			return host[:len(host)-len(name)], true
		}
	}
	return "", false
}
