package main

import (
	"fmt"
	"strings"

	"millrace/internal/ufskind"
)

// ufsOptionsHelp is the list of all options with their defaults.
func ufsOptionsHelp() string {
	var b strings.Builder
	group := func(heading string, options []ufskind.Option) {
		fmt.Fprintf(&b, "\n%s:\n", heading)
		for _, o := range options {
			fmt.Fprintf(&b, "  %-31s %s\n", o.Key+"="+o.Value, o.Help)
		}
	}
	group("Options of all under-stores (defaults in parentheses)", ufskind.GenericOptions())
	group("Options of write=back", ufskind.WriteBackOptions())
	for _, k := range ufskind.All() {
		if k.Options != nil {
			group(k.Heading, k.Options())
		}
	}
	return strings.TrimSuffix(b.String(), "\n")
}
