package s3

import (
	"fmt"
	"net/http"
	"testing"

	"millrace/internal/must"
)

func TestObjectsReadOneByOneHaveTheirDirectoryListed(t *testing.T) {
	c := newFakeCluster(t)
	for i := range 300 {
		c.put(fmt.Sprintf("/m/d/%03d", i), []byte("x"))
	}
	base := serve(t, c, nil) + "/b/d/"
	for i := range 4 {
		ask(t, http.MethodGet, fmt.Sprint(base, 100+i))
	}
	must.Eventually(t, "the listing", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.remembered >= 256
	})
}
