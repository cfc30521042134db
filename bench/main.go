// Command bench measures workloads on systems, behind a link to the bucket and in a layout of hosts,
// and compares the medians of interleaved runs with their targets. README.md is its manual.
//
// It runs in a network and a mount namespace of its own, if it may make them, and leaves nothing
// behind but its results. A missed target is no failure; a wrong byte is.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"millrace/bench/barefuse"
	"millrace/bench/policy"
	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/suite"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/test/hosts"
)

// stopTimeout is how long cleaning up may take after an interrupt.
const stopTimeout = 5 * time.Minute

func main() {
	commands := map[string]func(context.Context, []string) error{
		"policy": policy.Main, barefuse.Command: barefuse.Main, work.MmapCommand: work.MmapReader,
	}
	if len(os.Args) > 1 && commands[os.Args[1]] != nil {
		os.Exit(rig.Main(os.Args[1], func(ctx context.Context, args []string) error { return commands[args[0]](ctx, args[1:]) }))
	}
	p := &plan{}
	if status := rig.Main("bench", p.prepare); status != 0 || p.suites == nil {
		os.Exit(status)
	}
	os.Exit(hosts.Main(func() int { return rig.Main("bench", p.run) }, stopTimeout))
}

// plan is what the command line asks for.
type plan struct {
	runner work.Runner
	suites []suite.Suite // nil if it asks only for help
	json   string
}

// prepare makes the plan, and downloads what that needs while there is a network.
func (p *plan) prepare(ctx context.Context, args []string) error {
	if err := p.parse(args); err != nil || hosts.Inside() {
		return err
	}
	for _, s := range p.suites {
		for _, row := range s.Rows {
			if err := row.Download(ctx); err != nil {
				return fmt.Errorf("%s, %s: %w", s.Name, row.Name, err)
			}
		}
	}
	return nil
}

func (p *plan) run(ctx context.Context, _ []string) error {
	if err := system.CleanEnvironment(); err != nil {
		return err
	}
	var all []*score.Results
	for _, s := range p.suites {
		results, err := p.measure(ctx, s) // the rows before a failure are reported too
		all = append(all, results)
		fmt.Printf("\n== %s: %s. Runs: %d, cores: %d.\n", s.Name, s.About, p.runner.Runs, runtime.NumCPU())
		if err := errors.Join(err, results.Print(os.Stdout), p.save(all)); err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) measure(ctx context.Context, s suite.Suite) (results *score.Results, err error) {
	results = &score.Results{Suite: s.Name}
	for i := 0; i < len(s.Rows) && err == nil; i++ {
		err = p.runner.Run(ctx, s.Rows[i], results)
	}
	for _, row := range s.Rows { // at the end, since a target may refer to another row
		for _, target := range row.Targets {
			results.Judge(row.Name, target)
		}
	}
	return results, err
}

// report is the JSON file.
type report struct {
	Args   []string         `json:"args"`
	Cores  int              `json:"cores"`
	Suites []*score.Results `json:"suites"`
}

func (p *plan) save(all []*score.Results) error {
	if p.json == "" {
		return nil
	}
	text, err := json.MarshalIndent(report{os.Args[1:], runtime.NumCPU(), all}, "", " ")
	if err := errors.Join(err, os.MkdirAll(filepath.Dir(p.json), 0o755)); err != nil {
		return err
	}
	return os.WriteFile(p.json, append(text, '\n'), 0o644)
}
