package host

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"millrace/internal/config"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/launch"
	"millrace/launch/internal/up"
	"millrace/tier"
)

const configHead = `# This host's part in its cluster, as "millrace init" or "join" wrote it. You may add any key that
# "millrace config default" shows, and restart its role. The agent keeps cluster.masters up to date.

`

// defaultConfig returns what a joined host has in place of the defaults of a single one. Its mount
// is there before any under-store, and must be able to write to those that are bound later.
func defaultConfig() []byte {
	return fmt.Appendf(nil, `
security.mode = "required"
master = {data_dir = "%[1]s/master", listen = "0.0.0.0:%[2]d", raft_listen = "0.0.0.0:%[3]d"}
worker = {data_dir = "%[1]s/worker", listen = "0.0.0.0:%[4]d", data_listen = "0.0.0.0:%[5]d"}
gateway = {data_dir = "%[1]s/gateway", unix_socket = "/run/millrace/gateway.sock"}
fuse = {data_dir = "%[1]s/mount", mount_point = "/mnt/millrace", write = "on"}
`, stateDir, launch.PortMaster, launch.PortRaft, launch.PortWorker, launch.PortData)
}

// document is a configuration file with only the keys that it sets, by section.
type document map[string]map[string]any

// add sets the keys of a valid file.
func (d document) add(data []byte) error {
	var more document
	if err := toml.Unmarshal(bytes.TrimPrefix(data, []byte("\ufeff")), &more); err != nil {
		return err
	}
	for name, keys := range more {
		merge(d.section(name), keys)
	}
	return nil
}

// merge sets the keys of one table in another, also those of tables within it.
func merge(into, from map[string]any) {
	for key, value := range from {
		old, wasTable := into[key].(map[string]any)
		if table, isTable := value.(map[string]any); wasTable && isTable {
			merge(old, table)
		} else {
			into[key] = value
		}
	}
}

func (d document) section(name string) map[string]any {
	if d[name] == nil {
		d[name] = map[string]any{}
	}
	return d[name]
}

// render returns the text of the file, and what it says.
func (d document) render() ([]byte, *launch.Settings, error) {
	data, err := toml.Marshal(d)
	if err != nil {
		return nil, nil, err
	}
	data = append([]byte(configHead), data...)
	s, err := parse(data)
	return data, s, err
}

func parse(data []byte) (*launch.Settings, error) {
	src := launch.Sources(nil)
	src.File, src.Data = ConfigFile, data
	s, _, err := launch.Load(src)
	return s, err
}

// configure writes ConfigFile, unless that says already what plan returns.
func (h *Host) configure(ctx context.Context, p Plan, shared []byte) error {
	data, s, err := h.plan(ctx, p, shared)
	if err != nil || same(h.settings, s) {
		return err
	}
	for _, t := range cmp.Or(h.settings, s).Worker.Tiers {
		if !slices.ContainsFunc(s.Worker.Tiers, func(kept tier.Config) bool { return kept.Dir == t.Dir }) {
			h.Log.WarnContext(ctx, "a cache directory is no longer used, and may be deleted", "dir", t.Dir)
		}
	}
	h.settings = s
	return daemon.WriteFile(ConfigFile, data, 0o644)
}

// same compares settings as they were read from a file.
func same(a, b any) bool { return reflect.DeepEqual(a, b) }

// plan returns the configuration: the defaults, then what ConfigFile has, then shared, then p and its Config.
func (h *Host) plan(ctx context.Context, p Plan, shared []byte) ([]byte, *launch.Settings, error) {
	have, err := os.ReadFile(ConfigFile)
	d := document{}
	if err = errors.Join(unlessAbsent(err), d.add(defaultConfig()), d.add(have), d.add(shared), d.add(p.Config)); err != nil {
		return nil, nil, err
	}
	_, s, err := d.render()
	if err == nil && h.settings == nil {
		err = d.begin(ctx, p, s)
	}
	if err == nil {
		err = d.follow(p, s)
	}
	if err != nil {
		return nil, nil, err
	}
	return d.render()
}

// begin sets what only the first run decides.
func (d document) begin(ctx context.Context, p Plan, s *launch.Settings) error {
	first := p.Master
	if first == "" {
		own := daemon.OwnAddress(ctx)
		if p.Address == "" && !own.IsValid() {
			return errs.Errorf(errs.Invalid, "this host has no address that others can reach").WithHint("name one with --address")
		}
		first = withPortOf(cmp.Or(p.Address, own.String()), s.Master.Listen)
	}
	d.section("cluster")["masters"] = []string{first}
	maps.Copy(d["master"], map[string]any{"id": p.Name, "join": p.Master != "", "authority_dir": authorityDir})
	return nil
}

// follow sets what the plan says, and what a host cannot do without.
func (d document) follow(p Plan, s *launch.Settings) error {
	d["security"]["dir"] = securityDir
	d["security"]["local_roots"] = with(s.Security.LocalRoots, SecretsDir)
	if !slices.ContainsFunc(s.Security.LocalUsers, func(entry string) bool { return strings.HasPrefix(entry, "*=") }) {
		d["security"]["local_users"] = with(s.Security.LocalUsers, "*="+p.Name)
	}
	if p.Address != "" {
		d["master"]["advertise_grpc"], d["master"]["advertise_raft"] = withPortOf(p.Address, s.Master.Listen), withPortOf(p.Address, s.Master.RaftListen)
		d["worker"]["advertise_host"] = p.Address
		if p.Master == "" && len(s.Cluster.Masters) == 1 { // the only master, whose address may have been wrong
			d.section("cluster")["masters"] = []any{d["master"]["advertise_grpc"]}
		}
	}
	if p.Mount != nil {
		d["fuse"]["mount_point"] = *p.Mount
	}
	if len(p.Caches)+len(s.Worker.Tiers) == 0 && s.Worker.Memory == 0 && p.Role != security.Client {
		c, err := up.DefaultCache(cacheDir, 0)
		if err != nil {
			return err
		}
		p.Caches = append(p.Caches, c)
	}
	var tiers []map[string]any
	for _, c := range p.Caches {
		tiers = append(tiers, map[string]any{"dir": c.Dir, "capacity": c.Capacity.String(), "medium": c.Medium})
		d["worker"]["tier"] = tiers
	}
	return nil
}

func with(list []string, entry string) []string {
	if slices.Contains(list, entry) {
		return list
	}
	return append(list, entry)
}

func withPortOf(host, listen string) string {
	_, port, _ := net.SplitHostPort(listen) // the settings are valid
	return net.JoinHostPort(host, port)
}

// mastersLine finds the key cluster.masters in a file. Its strings may hold brackets.
var mastersLine = regexp.MustCompile(`(?m)^[ \t]*masters\s*=\s*\[(?:[\s,]|"[^"]*"|'[^']*'|#.*)*\]`)

// withMasters changes that one key of a file, and keeps the user's comments.
func withMasters(data []byte, masters []string) ([]byte, error) {
	quoted := make([]string, len(masters))
	for i, m := range masters {
		quoted[i] = strconv.Quote(m)
	}
	if !mastersLine.Match(data) {
		return nil, fmt.Errorf("%s has no line that begins with \"masters =\": add it under [cluster]", ConfigFile)
	}
	return mastersLine.ReplaceAllLiteral(data, []byte("masters = ["+strings.Join(quoted, ", ")+"]")), nil
}

// ForUser replaces ConfigFile in src by what of it serves a user other than root: the masters, the
// clients' settings, and the authority. A token or certificate of the user's own is used with them.
func ForUser(src *config.Sources) (err error) {
	all := document{}
	if err := all.add(src.Data); err != nil {
		return errs.E(errs.Invalid, "read", src.File, err)
	}
	d := document{"cluster": all["cluster"], "client": all["client"], "master": {"join": true}, "security": {"mode": security.Required}}
	home, err := launch.Absolute(security.DefaultConfig().Dir)
	if err != nil || !exists(filepath.Join(home, security.AuthorityFile)) {
		d["security"]["dir"] = securityDir
		if token := filepath.Join(home, "token"); err == nil && exists(token) {
			d["security"]["token_file"] = token
		}
	}
	src.Data, err = toml.Marshal(d)
	return err
}
