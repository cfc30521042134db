package main

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"millrace/internal/protocol"
)

// version is set by the linker; see the Makefile's build.
var version string

// buildInfo says what the binary was built from.
type buildInfo struct {
	Version  string `json:"version"`
	Protocol int    `json:"protocol"`           // the number that all processes of a cluster must share
	Revision string `json:"revision,omitempty"` // the commit
	Modified bool   `json:"modified,omitempty"` // the working tree had changes
	Go       string `json:"go"`                 // the compiler's version
}

func build() buildInfo {
	b := buildInfo{Version: "devel", Protocol: protocol.Number, Go: runtime.Version()}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}
	if v := info.Main.Version; v != "" && v != "(devel)" {
		b.Version = v
	}
	if version != "" {
		b.Version = version
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Revision = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	return b
}

func newVersionCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		RunE: func(*cobra.Command, []string) error {
			b := build()
			if a.output == "json" {
				return a.json(b)
			}
			line := "millrace " + b.Version
			if b.Revision != "" {
				line += " " + b.Revision
			}
			if b.Modified {
				line += " (modified)"
			}
			_, err := fmt.Fprintln(a.stdout, line, b.Go, "protocol", b.Protocol)
			return err
		},
	}
	a.outputFlag(c.Flags())
	return c
}
