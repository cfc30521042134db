package main

import (
	"cmp"
	"strings"

	"millrace/client"
	"millrace/rule"
)

// settingsText returns settings as `rules set` takes them.
func settingsText(settings map[string]string) string {
	var pairs []string
	for _, key := range rule.Keys() {
		if value, ok := settings[key]; ok {
			pairs = append(pairs, key+"="+value)
		}
	}
	return strings.Join(pairs, " ")
}

func printRules(begin func(head ...string) *table, rules []client.Rule) error {
	t := begin("RULE FOR", "CACHED", "PINNED", "SETTINGS")
	for _, r := range rules {
		t.row(r.Path, sizeText(r.CachedBytes), sizeText(r.PinnedBytes), settingsText(r.Settings))
	}
	return t.flush()
}

// printRulesOfStatus prints the rules, if there are any, and the directories that hold
// pinned files.
func printRulesOfStatus(out *printer, st *client.Status) error {
	if len(st.Rules) == 0 {
		return nil
	}
	if err := printRules(out.section, st.Rules); err != nil {
		return err
	}
	var t *table
	for _, w := range st.Workers {
		for _, d := range w.Tiers {
			if d.PinnedBytes == 0 {
				continue
			}
			if t == nil {
				t = out.section("PINS ON", "MEDIUM", "PINNED", "PIN SHARE", "DIRECTORY")
			}
			t.row(w.ID, d.Medium, sizeText(d.PinnedBytes), sizeText(d.PinLimitBytes), d.Dir)
		}
	}
	if t == nil {
		return nil
	}
	return t.flush()
}

// heldText returns what holds as one cell of a table.
func heldText(held []client.RuleSetting) string {
	settings := map[string]string{}
	for _, s := range held {
		settings[s.Key] = s.Value
	}
	return cmp.Or(settingsText(settings), "-")
}

// heldRows adds what holds to the table of `stat`.
func heldRows(t *table, held client.RulesInForce) {
	if held.Pinned() || held.PinnedBytes > 0 {
		t.row("pinned", countText(held.PinnedBytes)+" ("+sizeText(held.PinnedBytes)+")")
	}
	for _, s := range held.Rules {
		text := s.Key + "=" + s.Value + " of " + s.From
		if s.Key == held.RefusedBy {
			text += ", which keeps this file out of the cache"
		}
		t.row("rule", text)
	}
}
