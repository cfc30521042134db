package cluster

import (
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/test/harness"
)

// TestListenOnAllAddresses: masters and workers that listen on 0.0.0.0 tell others
// the address of their host.
func TestListenOnAllAddresses(t *testing.T) {
	if ranApart(t) {
		return
	}
	c, _ := prepareOnHosts(t, 3, 2, func(cfg *Config) {
		for key, port := range map[string]string{
			"MASTER_LISTEN": "7760", "MASTER_RAFT_LISTEN": "7761", "MASTER_HTTP_LISTEN": "7762",
			"WORKER_LISTEN": "7770", "WORKER_DATA_LISTEN": "7771", "WORKER_HTTP_LISTEN": "7772",
		} {
			cfg.Env = append(cfg.Env, "MILLRACE_"+key+"=0.0.0.0:"+port)
		}
	})
	must.OK(t, c.Start(bounded(t)))
	files := c.loaded(t, 20, 300<<10)
	c.readAll(t, files) // through the workers, from here
	for _, w := range c.Workers() {
		c.inState(t, w, "live") // it is known by its address
		if n, err := w.Metric(t.Context(), "millrace_worker_ufs_requests_total"); err != nil || n == 0 {
			t.Errorf("%s has loaded nothing: %v", w.Name, err)
		}
	}
	for _, m := range c.Masters() { // a vote counts, and a new leader is found, if it is reached
		must.OK(t, harness.Until(bounded(t), func() error {
			_, err := c.Run(t.Context(), "masters", "transfer", m.Name)
			if m.Leads(t.Context()) {
				return nil
			}
			return err
		}))
		c.run(t, "stat", "/f0000.bin")
	}
	if list := c.run(t, "masters", "ls", "-o", "json"); strings.Contains(list, "0.0.0.0") {
		t.Errorf("the masters are said to be at\n%s", list)
	}
}

// TestListenOnLoopback: who would tell other hosts an address of its own alone
// does not start, and says what to set.
func TestListenOnLoopback(t *testing.T) {
	if ranApart(t) {
		return
	}
	for role, listens := range map[string]map[string]string{
		"master-1": {"master.listen": "7760", "master.raft_listen": "7761"},
		"worker-0": {"worker.listen": "7770", "worker.data_listen": "7771"},
	} {
		for key, port := range listens {
			t.Run(key, func(t *testing.T) {
				env := "MILLRACE_" + strings.ToUpper(strings.ReplaceAll(key, ".", "_")) + "=127.0.0.1:" + port
				c, n := prepareOnHosts(t, 3, 1, func(cfg *Config) { cfg.Env = append(cfg.Env, env) })
				for _, p := range append(c.Masters(), c.Workers()...) {
					if p.Name != role {
						continue
					}
					must.OK(t, p.Start())
					err := p.Ready(bounded(t))
					want := key + ": 127.0.0.1:" + port + " is loopback"
					if err == nil || !strings.Contains(p.LogTail(), want) || !strings.Contains(p.LogTail(), "set it to "+n.Place(role).Address+":"+port) {
						t.Errorf("%v; its log:\n%s", err, p.LogTail())
					}
				}
			})
		}
	}
}
