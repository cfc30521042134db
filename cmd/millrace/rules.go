package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/rule"
)

const rulesHelp = `Sets the cache rule for a path and everything below it. For each key, the rule with the
longest path wins. Keys that you leave out are unchanged; KEY= removes a key.

  pin=yes|memory|ssd|hdd|no   never evict the data; a medium also says where to keep it
  expire=7d|never             time to live, counted from when a file was fetched
  then=free|refresh           on expiry, evict the file (default), or revalidate and reload it
  quota=2TiB|none             how much may be cached, across all workers
  admit=LIST|all              cache only files that match one of the patterns and all size limits
  skip=LIST|none              never cache files that match one of the patterns or size limits

A LIST is comma-separated patterns (*.tmp, logs/**) and size limits ('<=1GiB', '>4KiB').
admit=1GiB means up to that size, and skip=1GiB above it.`

func newRuleCommands(a *app) []*cobra.Command {
	c := &cobra.Command{Use: "rules", Short: "Manage cache rules by path: pinning, expiry, quotas and admission"}
	c.AddCommand(
		newRulesSetCommand(a),
		a.withOutput(&cobra.Command{Use: "ls", Short: "List the rules, and what is cached and pinned under each", RunE: a.withClient(listRules)}),
		newRulesRemoveCommand(a),
	)
	return []*cobra.Command{c, newPinCommand(a), newUnpinCommand(a)}
}

func newRulesSetCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "set PATH KEY=VALUE...",
		Short: "Set or change the rule of a path",
		Long:  rulesHelp,
		Example: "  millrace rules set /models pin=ssd expire=1d then=refresh\n" +
			"  millrace rules set /scratch quota=2TiB skip='*.tmp' admit=1GiB",
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			settings, err := parseRuleSettings(args[1:])
			if err != nil {
				return err
			}
			return changeRules(a, cmd, args[:1], func(c *client.Client, ctx context.Context, p string) (client.RuleChange, error) {
				return c.SetRule(ctx, p, settings)
			})
		},
	}
	a.outputFlag(c.Flags())
	return c
}

// parseRuleSettings refuses what is wrong whatever rules there are. Lists that are given
// twice are joined.
func parseRuleSettings(args []string) (map[string]string, error) {
	settings := map[string]string{}
	for _, arg := range args {
		key, value, ok := strings.Cut(arg, "=")
		before, twice := settings[key]
		switch {
		case !ok || !utf8.ValidString(arg):
			return nil, usagef("rules set: %q is not KEY=VALUE; the keys are %s", arg, strings.Join(rule.Keys(), ", "))
		case twice && key != rule.Admit && key != rule.Skip:
			return nil, usagef("rules set: %s is given twice", key)
		case twice:
			value = before + "," + value
		}
		settings[key] = value
	}
	aged := rule.Rule{Settings: map[string]string{rule.Expire: "1d"}} // `then` alone may be right
	if _, err := aged.With(settings); err != nil {
		return nil, usagef("rules set: %w", err)
	}
	return settings, nil
}

func newRulesRemoveCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "rm PATH...",
		Short: "Remove the rule of a path; cached data stays until it is evicted",
		Args:  cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeRules(a, cmd, args, (*client.Client).RemoveRule)
		},
	}
	a.outputFlag(c.Flags())
	return c
}

func newPinCommand(a *app) *cobra.Command {
	var medium string
	c := &cobra.Command{
		Use:   "pin PATH...",
		Short: "Protect the cached data under a path from eviction",
		Long: `Protects the data under a path from eviction, whether it is cached now or later. It is short
for "millrace rules set PATH pin=yes". It loads nothing; use "millrace load" for that.`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeRules(a, cmd, args, func(c *client.Client, ctx context.Context, p string) (client.RuleChange, error) {
				return c.Pin(ctx, p, medium)
			})
		},
	}
	c.Flags().Var(&choice{&medium, []string{"memory", "ssd", "hdd"}}, "medium", "keep the data on this medium")
	a.outputFlag(c.Flags())
	return c
}

func newUnpinCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "unpin PATH...",
		Short: "Allow the cached data under a path to be evicted again",
		Args:  cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeRules(a, cmd, args, func(c *client.Client, ctx context.Context, p string) (client.RuleChange, error) {
				changed, err := c.Unpin(ctx, p)
				if err != nil {
					return changed, err
				}
				if left, err := c.RulesAt(ctx, p); err == nil && left.PinnedBytes > 0 && len(changed.Behind) == 0 {
					if isTerminal(a.stderr) { // the progress is still shown
						fmt.Fprint(a.stderr, eraseLine)
					}
					fmt.Fprintf(a.stderr, "%s stay pinned by rules below %s; millrace rules ls shows them\n", sizeText(left.PinnedBytes), printable(p))
				}
				return changed, nil
			})
		},
	}
	a.outputFlag(c.Flags())
	return c
}

// changeRules changes the rule of each path, and says what it is then.
func changeRules(a *app, cmd *cobra.Command, paths []string, change func(*client.Client, context.Context, string) (client.RuleChange, error)) error {
	return a.forEachPath(cmd, paths, func(cl *client.Client, _ *failures, p string) error {
		ctx, shown := a.tally(cmd.Context(), "apply rules to the cache")
		changed, err := change(cl, ctx, p)
		shown.clear()
		if err != nil {
			return err
		}
		if changed.Missing {
			fmt.Fprintf(a.stderr, "%s does not exist; the rule is set, and applies once it does\n", printable(p))
		}
		if len(changed.Behind) > 0 {
			fmt.Fprintf(a.stderr, "these workers keep the old rules until they reach a master: %s\n", strings.Join(changed.Behind, ", "))
		}
		if a.output == "json" {
			return a.jsonLine(changed)
		}
		text := cmp.Or(settingsText(changed.Settings), "no rule")
		if pin := changed.Settings[rule.Pin]; pin != "" && pin != "no" {
			text += fmt.Sprintf(" (%s pinned now; more is pinned as it is read or loaded)", sizeText(changed.PinnedBytes))
		}
		_, err = fmt.Fprintf(a.stdout, "%s: %s\n", printable(p), printable(text))
		return err
	})
}

func listRules(ctx context.Context, out *printer, cl *client.Client, _ []string) error {
	rules, err := cl.Rules(ctx)
	if err != nil {
		return err
	}
	if out.output == "json" {
		return out.json(append([]client.Rule{}, rules...))
	}
	return printRules(out.table, rules)
}
