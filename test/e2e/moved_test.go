package e2e_test

import (
	"strings"
	"testing"

	"millrace/internal/testenv"
)

// TestEndpointMoves: the same bucket at another address is the same cache, whether an
// option or the environment says where it is.
func TestEndpointMoves(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.fill(t, "f", 100<<10, 1, 300<<10)
	moved := testenv.Proxy(t, s.S3.Endpoint)
	for name, at := range map[string]func(u *up, endpoint string){
		"option":      func(u *up, endpoint string) { u.Args = []string{u.Args[0], "--ufs-opt=endpoint=" + endpoint} },
		"environment": func(u *up, endpoint string) { u.env = append(s.S3.Env(), "AWS_ENDPOINT_URL="+endpoint) },
	} {
		t.Run(name, func(t *testing.T) {
			u := newUpOf(t, s.URI(""), s.S3.Env(), false)
			u.Args = []string{u.cacheOption("64MiB")}
			at(u, s.proxy.Endpoint)
			u.start()
			u.run("load", "/")
			u.stop()
			gets := moved.Snapshot().Get
			at(u, moved.Endpoint)
			u.start()
			if n := u.cached().CachedBytes; n != s.bytes() {
				t.Errorf("%d bytes are cached, want %d", n, s.bytes())
			}
			for key, size := range s.objects {
				if got := u.run("cat", "/"+key); got != string(content(key, size)) {
					t.Errorf("%s has %d other bytes", key, len(got))
				}
			}
			if got := moved.Snapshot(); got.Get != gets || got.List+got.Head == 0 {
				t.Errorf("the new endpoint saw %+v, want no more than %d GETs", got, gets)
			}
		})
	}
}

// TestBoundAgain: an under-store that is unbound and bound again, elsewhere and with
// other options, finds its cache; not if its room was wanted. What has changed
// meanwhile is fetched.
func TestBoundAgain(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.fill(t, "f", 100<<10, 1, 300<<10)
	u := newUpOf(t, localDir(t), s.env(), false)
	u.Args = []string{u.cacheOption("64MiB")}
	u.start()
	u.run("ufs", "add", "/s", s.URI(""))
	u.run("load", "/s")
	u.run("ufs", "rm", "/s")
	u.stop()
	u.start()
	s.objects["f/0001.bin"] = 2
	s.Put(t, "f/0001.bin", content("f/0001.bin", 2))
	u.run("ufs", "add", "/again", s.URI(""), "--ufs-opt=ttl=5s") // which has the worker read a byte
	gets := s.proxy.Snapshot().Get
	for key, size := range s.objects {
		if got := u.run("cat", "/again/"+key); got != string(content(key, size)) {
			t.Errorf("%s has %d other bytes", key, len(got))
		}
	}
	if got := s.proxy.Snapshot().Get - gets; got != 1 {
		t.Errorf("%d GETs, want one: of the object that has changed", got)
	}
	if text := u.run("ufs", "rm", "--free", "/again"); !strings.Contains(text, "freed ") || strings.Contains(text, "freed 0 ") {
		t.Errorf("ufs rm --free says %q", text)
	}
	u.run("ufs", "add", "/s", s.URI(""))
	if n := u.cachedBelow("/s").CachedBytes; n != 0 {
		t.Errorf("%d bytes are cached of what was freed", n)
	}
	u.run("load", "/s")
	u.run("ufs", "rm", "/s")
	if text := u.run("free", "/"); !strings.HasPrefix(text, "freed 3 files") {
		t.Errorf("free / says %q", text)
	}
}
