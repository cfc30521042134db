package harness

import (
	"os"
	"slices"
	"strings"
)

// Rotation returns a plan for Renumber in which each master takes the IP address of the next one, and so
// does each worker. Running clients then find a master at each address that they know, but another one.
func (c *Cluster) Rotation() map[string]string {
	plan := map[string]string{}
	for _, group := range [][]*Process{c.Masters(), c.Workers()} {
		for i, p := range group {
			plan[p.host] = group[(i+1)%len(group)].host
		}
	}
	return plan
}

// Renumber replaces IP addresses, the keys of plan by its values, in all configurations. The masters and
// workers are stopped, and nobody uses their Process meanwhile.
func (c *Cluster) Renumber(plan map[string]string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var pairs []string
	for from, to := range plan {
		pairs = append(pairs, from+":", to+":")
	}
	edit := strings.NewReplacer(pairs...).Replace
	for _, p := range slices.Concat(c.masters, c.workers, c.mounts, c.gateways) {
		toml, err := os.ReadFile(p.ConfigFile())
		if err != nil {
			return err
		}
		if err := os.WriteFile(p.ConfigFile(), []byte(edit(string(toml))), 0o600); err != nil {
			return err
		}
		if to, moves := plan[p.host]; moves {
			for name, address := range p.addresses {
				p.addresses[name] = edit(address)
			}
			p.host, p.HTTP = to, p.Address("http")
		}
	}
	return nil
}
