package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/launch"
	"millrace/launch/host"
)

// hostFlags are those that init and join share.
type hostFlags struct {
	plan   host.Plan
	caches []string
	mount  string
}

func (h *hostFlags) add(c *cobra.Command) {
	f := c.Flags()
	f.StringArrayVar(&h.caches, "cache", nil, "cache directory, `DIR:SIZE[:memory|ssd|hdd]`; may be repeated (default: most of the free space, in /var/cache/millrace)")
	f.StringVar(&h.mount, "mount", "/mnt/millrace", "`DIR` to mount the namespace on, for all users; \"\" for no mount")
	f.StringVar(&h.plan.Name, "name", "", "`NAME` of this host in the cluster, and in grants (default: the host name)")
	f.StringVar(&h.plan.Address, "address", "", "IP address or `HOST` name by which the other hosts reach this one (default: found by the route)")
	f.BoolVar(&h.plan.Foreground, "foreground", false, "run the roles until this command is stopped, as on hosts without systemd")
}

// complete returns the plan of the flags.
func (h *hostFlags) complete(cmd *cobra.Command) (p host.Plan, err error) {
	p = h.plan
	if p.Caches, err = cacheTiers(h.caches, nil); err != nil {
		return p, err
	}
	if _, _, err := net.SplitHostPort(p.Address); err == nil {
		return p, usagef("--address: want a host without a port")
	}
	if cmd.Flags().Changed("mount") {
		if p.Mount = &h.mount; h.mount != "" {
			h.mount, err = launch.Absolute(h.mount)
		}
	}
	return p, err
}

// host returns this host, and the file that --config names. The roles read only their own file.
func (a *app) host(cmd *cobra.Command) (_ *host.Host, config []byte, _ error) {
	s, _, err := a.settings(cmd, nil)
	if err != nil {
		return nil, nil, err
	}
	if cmd.Flags().Changed("config") && a.configFile != host.ConfigFile {
		if config = a.configData; s.Master.ID != "" {
			return nil, nil, usagef("--config: %s has master.id, as for a set-up by hand; use --name", a.configFile)
		}
	}
	return &host.Host{Deps: a.deps(s)}, config, nil
}

func newInitCommand(a *app) *cobra.Command {
	var flags hostFlags
	var secrets []string
	c := &cobra.Command{
		Use:   "init",
		Short: "Make this host the first of a cluster, and print how others join",
		Long: `Creates the certificate authority and the configuration in /etc/millrace, and starts a master, a
worker, a gateway and a mount: as services, or in the foreground without systemd. It needs root, and
may be run again, also after it was cut off. The keys of --config FILE apply to this host, and to
all that join later.`,
		Example: "  millrace init --cache /mnt/nvme/millrace:1TB --secret ./keys",
		RunE: func(cmd *cobra.Command, _ []string) error {
			p, err := flags.complete(cmd)
			if err != nil {
				return err
			}
			h, config, err := a.host(cmd)
			if err != nil {
				return err
			}
			p.Config = config
			if p.Secrets, err = readSecrets(secrets); err != nil {
				return err
			}
			p.Ready = func(r host.Running) error { return errors.Join(printHost(a.stdout, r), printHowToJoin(a.stdout, r)) }
			return h.Init(cmd.Context(), p)
		},
	}
	flags.add(c)
	c.Flags().StringArrayVar(&secrets, "secret", nil, "`FILE` with the keys of a bucket, which all masters and workers get in "+host.SecretsDir+"; may be repeated")
	return c
}

func newJoinCommand(a *app) *cobra.Command {
	var flags hostFlags
	var asMaster, asClient bool
	c := &cobra.Command{
		Use:   "join ADDRESS",
		Short: "Add this host to the cluster of the master at ADDRESS",
		Long: `Reads a join token from standard input, gets this host's certificates and configuration, and starts
a worker, a gateway and a mount: as services, or in the foreground without systemd. It needs root, and
may be run again, also after it was cut off. A host that has joined needs no token for that. The keys
of --config FILE go before those that the cluster hands out.`,
		Example: "  millrace join 10.0.0.1 --cache /mnt/nvme/millrace:1TB <worker.token",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := flags.complete(cmd)
			switch {
			case err != nil:
				return err
			case strings.Contains(args[0], "millrace_"):
				return usagef("want the address of a master; the token goes to standard input, since all users see a command line")
			case asMaster && asClient, asClient && len(p.Caches) > 0:
				return usagef("--client runs no master and has no cache")
			case asMaster:
				p.Role = security.Master
			case asClient:
				p.Role = security.Client
			default:
				p.Role = security.Worker
			}
			h, config, err := a.host(cmd)
			if err != nil {
				return err
			}
			p.Master, p.Config = withMasterPort(args[0]), config
			p.Token = func() (string, error) { return readJoinToken(cmd.Context(), cmd.InOrStdin(), a.stderr) }
			p.Ready = func(r host.Running) error { return printHost(a.stdout, r) }
			return h.Join(cmd.Context(), p)
		},
	}
	flags.add(c)
	c.Flags().BoolVar(&asMaster, "master", false, "also run a master, which votes and holds the key of the certificate authority")
	c.Flags().BoolVar(&asClient, "client", false, "run no worker")
	return c
}

// readJoinToken reads one line, after a prompt if the input is a terminal.
func readJoinToken(ctx context.Context, in io.Reader, prompt io.Writer) (string, error) {
	if f, ok := in.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		_, _ = fmt.Fprint(prompt, "join token: ")
	}
	line := make(chan string, 1)
	go func() { // a read cannot be canceled; it ends with the process
		text, _ := bufio.NewReader(io.LimitReader(in, 4<<10)).ReadString('\n') // what is cut off is no token
		line <- strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	}()
	select {
	case <-ctx.Done():
		return "", context.Cause(ctx)
	case text := <-line:
		if text == "" {
			return "", errs.Errorf(errs.Invalid, "this host needs a join token on standard input").WithHint("`millrace hosts token` prints one, on the host of a master")
		}
		return text, nil
	}
}

func printHost(w io.Writer, r host.Running) error {
	text := fmt.Sprintf("This host is %s, a %s of the cluster at %s.\n", r.Master.ID, r.Role, strings.Join(r.Cluster.Masters, ","))
	if r.FUSE.MountPoint != "" {
		text += "The files are in " + r.FUSE.MountPoint + ".\n"
	}
	if r.Role == security.Master && len(r.Cluster.Masters) == 2 {
		text += "Two masters both have to run; add a third, so that one may fail.\n"
	}
	if r.Foreground {
		text += "Its roles run until this command is stopped. The same command starts them again.\n"
	}
	_, err := io.WriteString(w, text)
	return err
}

// printHowToJoin shows the tokens themselves only on a terminal, since any other output may be a log.
func printHowToJoin(w io.Writer, r host.Running) error {
	var text strings.Builder
	text.WriteString("\nTo add a host, run one of these on it as root. Three masters are enough for a cluster.\n")
	for _, role := range []security.Role{security.Master, security.Worker} {
		file := host.TokenFile(role)
		source := "ssh root@" + hostOf(r.Cluster.Masters[0]) + " millrace hosts token " + string(role)
		if info, err := os.Stat(file); err == nil && time.Since(info.ModTime()) < host.TokenLife {
			source = "ssh root@" + hostOf(r.Cluster.Masters[0]) + " cat " + file
			if token, err := os.ReadFile(file); err == nil && isTerminal(w) {
				source = "echo " + strings.TrimSpace(string(token))
			}
		}
		fmt.Fprintf(&text, "    %s | millrace join %s%s\n", source, r.Cluster.Masters[0], map[security.Role]string{security.Master: " --master"}[role])
	}
	_, err := io.WriteString(w, text.String()+"Tokens are valid for a day; `millrace hosts token` makes more. Bind a bucket with `millrace ufs add / s3://BUCKET`.\n")
	return err
}

func hostOf(address string) string {
	name, _, _ := net.SplitHostPort(address)
	return name
}

func newLeaveCommand(a *app) *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use:   "leave",
		Short: "Take this host out of its cluster, and undo init or join",
		Long: `Waits until the worker's replicas have moved, removes the host's master and worker from the cluster,
and deletes its services, keys, configuration, cache and data. It refuses to lose files or the
only master. On the last host, it deletes the cluster.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			h, _, err := a.host(cmd)
			if err != nil {
				return err
			}
			kept, err := h.Leave(cmd.Context(), force, func(cl *client.Client, ids []string) error {
				return followDrain(cmd.Context(), a.printer, cl, ids)
			})
			if err != nil {
				return err
			}
			if len(kept) > 0 {
				a.warn(fmt.Errorf("data of the cluster stays in %s", strings.Join(kept, ", ")))
			}
			_, err = fmt.Fprintln(a.stdout, "This host is in no cluster of init or join.")
			return err
		},
	}
	c.Flags().BoolVar(&force, "force", false, "do not ask the masters, and keep the data; finish with \"hosts rm\" on another host")
	return c
}

// followDrain is awaitDrained without an end, which says at times what it waits for.
func followDrain(ctx context.Context, out *printer, cl *client.Client, ids []string) error {
	for limit := 5 * time.Second; ; limit = time.Minute {
		within, cancel := context.WithTimeout(ctx, limit)
		err := awaitDrained(within, out, cl.Status, ids)
		cancel()
		switch {
		case ctx.Err() != nil:
			return errs.Errorf(errs.Canceled, "the worker is still drained").WithHint("run this again, or stay by `millrace workers undrain " + strings.Join(ids, " ") + "`")
		case err == nil:
			return nil
		}
		out.warn(err)
	}
}

func newAgentCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "agent",
		Short: "Keep a joined host's certificates, secrets and list of masters up to date; init and join start it",
		RunE: func(cmd *cobra.Command, _ []string) error {
			h, _, err := a.host(cmd)
			if err != nil {
				return err
			}
			return h.Agent(cmd.Context())
		},
	}
}
