package host

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pelletier/go-toml/v2"

	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/upgrade"
	"millrace/tier"
)

// packagedUnit is the unit that the packages install. Its sandbox begins at the line User=.
//
//go:embed millrace@.service
var packagedUnit string

const (
	serviceUser = "millrace"
	// installedProgram is where the services get the program from, unless it is installed already.
	installedProgram = "/usr/local/bin/millrace"
)

func hasSystemd() bool { return exists("/run/systemd/system") }

// unitName keeps the mount apart, so that restarting 'millrace@*' breaks no open file.
func unitName(role string) string {
	if role == roleMount {
		return "millrace-mount.service"
	}
	return "millrace@" + role + ".service"
}

func unitFile(role string) string { return filepath.Join("/etc/systemd/system", unitName(role)) }

// systemd runs the processes as services: the agent and the mount as root, the others as serviceUser.
type systemd struct {
	h       *Host
	program func() (string, error) // installProgram, once for all services
}

func newSystemd(h *Host) systemd { return systemd{h, sync.OnceValues(installProgram)} }

func (systemd) wait(_ context.Context, failed error) error { return failed }

func (s systemd) prepare(ctx context.Context) error {
	if _, err := user.Lookup(serviceUser); err != nil {
		err := run(ctx, "useradd", "--system", "--user-group", "--no-create-home", "--home-dir", stateDir, "--shell", "/usr/sbin/nologin", serviceUser)
		if err != nil {
			return err
		}
	}
	if err := s.h.makeDirs(); err != nil {
		return err
	}
	owned := []string{keyFile}
	if key := filepath.Join(authorityDir, security.AuthorityKeyFile); exists(key) {
		owned = append(owned, key)
	}
	for _, dir := range s.h.outerDirs() {
		if tier.Exists(dir) || !hasEntries(dir) { // other files may be the user's
			owned = append(owned, dir)
		}
	}
	// A cache of millions of files is walked only once.
	if owned = slices.DeleteFunc(owned, func(file string) bool { return ownerOf(file) != 0 }); len(owned) > 0 {
		if err := run(ctx, "chown", append([]string{"-RH", serviceUser, "--"}, owned...)...); err != nil {
			return err
		}
	}
	if s.h.settings.FUSE.MountPoint == "" {
		return removeUnits(ctx, roleMount)
	}
	return nil
}

func (s systemd) start(ctx context.Context, u unit) error {
	exe, err := s.program()
	if err != nil {
		return err
	}
	dirs := slices.DeleteFunc(s.h.outerDirs(), func(dir string) bool {
		return dir != u.dataDir && (u.role != "worker" || dir == s.h.settings.Master.DataDir)
	})
	name := unitName(u.role)
	text, err := unitText(u, exe, dirs)
	if old, absent := os.ReadFile(unitFile(u.role)); err == nil && absent == nil && string(old) != text {
		err = run(ctx, "systemctl", "stop", name) // first, so that a service never runs on with the settings before
	}
	if err != nil {
		return err
	}
	if err := daemon.WriteFile(unitFile(u.role), []byte(text), 0o644); err != nil {
		return err
	}
	if err := run(ctx, "systemctl", "enable", name); err != nil { // which reads the file anew
		return err
	}
	defer time.AfterFunc(callRetry.Std(), func() {
		s.h.Log.WarnContext(ctx, "still waiting", "to", "start the "+u.role, "see", "journalctl --unit "+name)
	}).Stop()
	if err := run(ctx, "systemctl", "start", name); err != nil {
		said, _ := exec.CommandContext(ctx, "journalctl", "--unit", name, "--identifier", "millrace", "--lines", "3", "--output", "cat").Output() // it only explains
		return fmt.Errorf("%w\n%s", err, bytes.TrimSpace(said))
	}
	return nil
}

// unitText returns the packaged unit, made over for one process of this host. The text changes with the settings of that process.
func unitText(u unit, exe string, dirs []string) (string, error) {
	settings, err := toml.Marshal(map[string]any{u.role: u.section})
	text := strings.ReplaceAll(packagedUnit, "%i", u.role)
	if u.role == roleAgent || u.role == roleMount {
		text, _, _ = strings.Cut(text, "\nUser=")
		text += "\n[Install]\nWantedBy=multi-user.target\n"
	}
	command := strings.ReplaceAll(quote(append([]string{exe, u.role}, u.args...)), "$", "$$")
	text += "\n# Written by millrace init or join. Use systemctl edit for changes.\n# Settings: " + security.Fingerprint(settings) + "\n"
	text += "[Service]\nExecStart=\nExecStart=" + command + "\n"
	switch {
	case u.role == roleAgent:
		text += "Type=exec\n"
	case u.role == roleMount:
		text += "[Unit]\nAfter=" + unitName("master") + " " + unitName("worker") + "\n"
	case len(dirs) > 0:
		text += "ReadWritePaths=" + quote(dirs) + "\n[Unit]\nRequiresMountsFor=" + quote(dirs) + "\n"
	}
	return text, err
}

// quote returns words as a unit file has them.
func quote(words []string) string {
	all := make([]string, len(words))
	for i, w := range words {
		all[i] = strings.ReplaceAll(strconv.Quote(w), "%", "%%")
	}
	return strings.Join(all, " ")
}

// installProgram returns a path of this program that services can run, and that stays when a clone is built again.
func installProgram() (string, error) {
	exe, err := upgrade.Executable()
	if err != nil || strings.HasPrefix(exe, "/usr/") || strings.HasPrefix(exe, "/opt/") {
		return exe, err
	}
	program, err := os.ReadFile(exe)
	if err != nil {
		return "", err
	}
	return installedProgram, daemon.WriteFile(installedProgram, program, 0o755)
}

// removeUnits stops and removes services, in this order.
func removeUnits(ctx context.Context, roles ...string) error {
	for _, role := range roles {
		if !exists(unitFile(role)) {
			continue
		}
		if err := run(ctx, "systemctl", "disable", "--now", unitName(role)); err != nil {
			return err
		}
		if err := errors.Join(os.Remove(unitFile(role)), run(ctx, "systemctl", "daemon-reload")); err != nil {
			return err
		}
	}
	return nil
}

func run(ctx context.Context, program string, args ...string) error {
	said, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	if err != nil {
		return errs.Wrap(fmt.Errorf("%w: %s", err, bytes.TrimSpace(said)), program, strings.Join(args, " "))
	}
	return nil
}
