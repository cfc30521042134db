package s3

import (
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"millrace/gateway/internal/httpd"
)

// checkListener refuses to serve unsigned requests on an address other than loopback.
func checkListener(l net.Listener, signed bool) error {
	tcp, ok := l.Addr().(*net.TCPAddr)
	if signed || !ok || tcp.IP.IsLoopback() {
		return nil
	}
	return fmt.Errorf("serve S3 on %s: everybody who reaches this address could read everything: "+
		"set gateway.s3.credentials_file, set security.mode to auto with certificates, or listen on a loopback address", l.Addr())
}

// checkSender refuses requests from web pages and from Millrace itself. It returns the bucket of
// a virtual-hosted-style request.
func (s *Server) checkSender(r *http.Request) (bucket string, err error) {
	if isOwn(r.Header.Get("User-Agent")) {
		return "", &apiError{
			status: http.StatusMisdirectedRequest, code: "LoopDetected",
			message: "This is Millrace's own S3 gateway, and a master or worker of Millrace is using it as an under-store: " +
				"it would read from itself. Its environment has AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL set to this gateway. " +
				"Start it without that variable, or give the under-store the option endpoint.",
		}
	}
	if httpd.FromWebPage(r) {
		return "", denied("A web page sent this request from a browser. The gateway is for programs, and answers no pages.")
	}
	bucket, _ = s.hosts.Find(r.Host)
	return bucket, nil
}

// checkHost refuses a request without a signature that calls the gateway by an unknown name.
func (s *Server) checkHost(r *http.Request) error {
	if _, ours := s.hosts.Find(r.Host); !ours {
		return denied("The gateway does not know the name " + headerText(r.Host) + " as its own. It may belong to a web page " +
			"that points it here (DNS rebinding). Use an IP address or localhost, or add the name to gateway.s3.host_names.")
	}
	return nil
}

// isOwn reports whether a request comes from a master or worker, by the user agent that ufs/s3fs
// sets.
func isOwn(userAgent string) bool {
	return userAgent == "millrace" || slices.Contains(strings.Fields(userAgent), "app/millrace")
}
