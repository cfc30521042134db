package harness

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strings"

	"millrace/launch/process"
)

func command(ctx context.Context, program process.Program, args []string) *exec.Cmd {
	cmd := program.Command(ctx, args...)
	cmd.Env = append(cmd.Env, "AWS_EC2_METADATA_DISABLED=true")
	return cmd
}

// Run runs `millrace args...` and returns its standard output. An error has its standard error.
func Run(ctx context.Context, program process.Program, args ...string) (string, error) {
	var stdout, stderr bytes.Buffer
	cmd := command(ctx, program, args)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("millrace %s: %w\n%s", strings.Join(args, " "), err, &stderr)
	}
	return stdout.String(), nil
}

// Tool returns the program that runs commands against the cluster.
func (c *Cluster) Tool() process.Program {
	return process.Program{Binary: c.cfg.Binary, Env: c.cfg.Env, Masters: c.Addresses()}
}

// Use makes another build of millrace run the commands, and all processes from their next start on.
func (c *Cluster) Use(binary string) {
	c.cfg.Binary = binary
	for _, p := range c.Processes() {
		p.Use(binary)
	}
}

// Run runs a command against the cluster.
func (c *Cluster) Run(ctx context.Context, args ...string) (string, error) {
	return Run(ctx, c.Tool(), args...)
}

// RunBy is Run by another build of millrace.
func (c *Cluster) RunBy(ctx context.Context, binary string, args ...string) (string, error) {
	tool := c.Tool()
	tool.Binary = binary
	return Run(ctx, tool, args...)
}
