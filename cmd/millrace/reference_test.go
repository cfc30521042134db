package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"millrace/internal/config"
	"millrace/internal/must"
	"millrace/internal/testenv/reference"
	"millrace/internal/ufskind"
	"millrace/launch"
)

// TestReference keeps docs/reference current, except for the metrics, which need a cluster.
func TestReference(t *testing.T) {
	for name, write := range map[string]func(*testing.T, *reference.Page){
		"commands": describeCommands, "configuration": describeKeys, "options": describeOptions,
		"json": describeJSON, "alerts": describeAlerts,
	} {
		t.Run(name, func(t *testing.T) {
			var p reference.Page
			write(t, &p)
			p.Check(t, root+"/docs/reference/"+name+".md", *update)
		})
	}
}

func commandTree() *cobra.Command {
	return newRootCommand(&app{printer: &printer{stdout: io.Discard, stderr: io.Discard}})
}

// runnable returns a command and those below it, without the ones that only group others.
func runnable(c *cobra.Command) (all []*cobra.Command) {
	if c.Name() == "completion" || !c.HasSubCommands() || c.LocalNonPersistentFlags().HasFlags() {
		all = append(all, c)
	}
	for _, sub := range c.Commands() {
		if c.Name() != "completion" && sub.IsAvailableCommand() {
			all = append(all, runnable(sub)...)
		}
	}
	return all
}

func describeCommands(t *testing.T, p *reference.Page) {
	t.Helper()
	tree := commandTree()
	p.Text("# Commands", "This is what `--help` prints. [The command line](../commands.md) explains paths and exit statuses. All commands take:")
	describeFlags(p, tree.PersistentFlags())
	for _, c := range tree.Commands() {
		if c.GroupID == "" && c.IsAvailableCommand() {
			t.Errorf("%s is in no group of the help", c.Name())
		}
	}
	for _, group := range tree.Groups() {
		p.Text("## " + strings.TrimSuffix(group.Title, ":"))
		for _, top := range tree.Commands() {
			if top.GroupID != group.ID || !top.IsAvailableCommand() {
				continue
			}
			for _, c := range runnable(top) {
				p.Text("### " + c.CommandPath())
				p.Text("```text\n" + strings.TrimSpace(fmt.Sprintf("%s\n\n%s\n\n%s", c.UseLine(), cmp.Or(c.Long, c.Short+"."), c.Example)) + "\n```")
				describeFlags(p, c.LocalNonPersistentFlags())
			}
		}
	}
}

func describeFlags(p *reference.Page, flags *pflag.FlagSet) {
	var rows [][]string
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		value, usage := pflag.UnquoteUsage(f)
		name := strings.TrimSpace("--" + f.Name + " " + value)
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		if !slices.Contains([]string{"", "0", "0s", "0B", "false", "[]"}, f.DefValue) {
			usage += " (default " + f.DefValue + ")"
		}
		rows = append(rows, []string{"`" + name + "`", usage})
	})
	p.Table([]string{"flag", "meaning"}, rows)
}

func describeKeys(t *testing.T, p *reference.Page) {
	t.Helper()
	p.Text("# Configuration keys",
		"One TOML file serves all roles. Name it with `--config` or `MILLRACE_CONFIG`, unless `init` or `join` has written it, and give it only the keys that you change: "+
			"[`etc/millrace.toml`](../../etc/millrace.toml) is a sample for three hosts that are set up by hand. `millrace config check FILE` validates it.",
		"Each key is also an environment variable, such as `MILLRACE_WORKER_LISTEN` for `worker.listen`. Flags override the environment, "+
			"which overrides the file. `millrace config show` prints the effective values.")
	var rows [][]string
	table := ""
	flush := func() { p.Table([]string{"key", "default", "meaning"}, rows); rows = nil }
	for path, literal := range config.Defaults(launch.DefaultSettings(), launch.Elements()) {
		if parent := path[:strings.LastIndexByte(path, '.')]; parent != table {
			flush()
			table = parent
			p.Text("## "+table, keyDoc(table))
		}
		rows = append(rows, []string{"`" + path + "`", "`" + literal + "`", keyDoc(path)})
	}
	if flush(); table == "" {
		t.Error("there are no keys")
	}
}

func describeOptions(_ *testing.T, p *reference.Page) {
	p.Text("# Options of under-stores", "Give them with `--ufs-opt KEY=VALUE`, or [change them](../ufs.md#changing-options) with `millrace ufs set`. Defaults are in parentheses.")
	group := func(heading string, options []ufskind.Option) {
		var rows [][]string
		for _, o := range options {
			rows = append(rows, []string{"`" + o.Key + "=" + o.Value + "`", o.Help})
		}
		p.Text("## " + heading)
		p.Table([]string{"option", "meaning"}, rows)
	}
	group("Options of all under-stores", ufskind.GenericOptions())
	group("Options of write=back", ufskind.WriteBackOptions())
	for _, k := range ufskind.All() {
		if k.Options != nil {
			group(k.Heading, k.Options())
		}
	}
}

func describeAlerts(t *testing.T, p *reference.Page) {
	t.Helper()
	text, err := os.ReadFile(root + "/etc/prometheus/alerts.yml")
	must.OK(t, err)
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, For          string
				Labels, Annotations map[string]string
			}
		}
	}
	must.OK(t, yaml.Unmarshal(text, &file))
	plain := strings.NewReplacer("{{ $labels.", "`", "{{ $", "`", " }}", "`")
	var rows [][]string
	for _, group := range file.Groups {
		for _, r := range group.Rules {
			rows = append(rows, []string{"`" + r.Alert + "`", r.Labels["severity"], r.For, plain.Replace(r.Annotations["summary"]), plain.Replace(r.Annotations["description"])})
		}
	}
	p.Text("# Alerts", "[`etc/prometheus/alerts.yml`](../../etc/prometheus/alerts.yml) has their thresholds.")
	p.Table([]string{"alert", "severity", "after", "meaning", "what to do"}, rows)
}
