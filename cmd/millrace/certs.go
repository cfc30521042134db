package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"millrace/internal/security"
	"millrace/launch"
)

const year = 365 * 24 * time.Hour

func newCertsCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "certs",
		Short: "Create and inspect TLS certificates",
		Long: `Security is on for a process when its security.dir holds certificates. "init" creates the
cluster's certificate authority (CA), whose key is kept separately. "issue" creates a
certificate for each role and user.`,
	}
	c.AddCommand(newCertsInitCommand(a), newCertsIssueCommand(a), newCertsShowCommand(a))
	return c
}

// authorityFlags adds those of a command that makes a certificate.
func authorityFlags(c *cobra.Command, dir *string, life *time.Duration) {
	c.Flags().StringVar(dir, "ca", "~/.millrace/ca", "`DIR` of the certificate authority (CA)")
	c.Flags().Var((*ageFlag)(life), "valid", "validity period, an `AGE` such as 90d")
	c.PreRunE = func(*cobra.Command, []string) (err error) {
		if *life <= 0 {
			return usagef("--valid: want a duration, such as 90d")
		}
		*dir, err = launch.Absolute(*dir)
		return err
	}
}

func newCertsInitCommand(a *app) *cobra.Command {
	dir, cluster, life := "", "", 10*year
	c := &cobra.Command{
		Use:   "init",
		Short: "Create the certificate authority (CA) of a cluster",
		RunE: func(*cobra.Command, []string) error {
			if _, err := security.CreateAuthority(dir, cluster, life); err != nil {
				return err
			}
			_, err := fmt.Fprintf(a.stderr, "the certificate authority is in %s; keep its %s secret: it can issue any identity, and no master or worker needs it\n", dir, security.AuthorityKeyFile)
			return err
		},
	}
	c.Flags().StringVar(&cluster, "cluster", "millrace", "cluster `NAME` to put into all certificates")
	authorityFlags(c, &dir, &life)
	return c
}

func newCertsIssueCommand(a *app) *cobra.Command {
	ca, dir, life := "", "", year
	var hosts []string
	c := &cobra.Command{
		Use:     "issue ROLE[,ROLE...] NAME",
		Short:   "Issue certificates for a host or a user; the roles are master, worker, gateway, client or admin",
		Example: "  millrace certs issue master,worker host1 --dir host1\n  millrace certs issue admin root",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, _, err := a.settings(cmd, nil)
			if err != nil {
				return err
			}
			if dir, err = launch.Absolute(cmp.Or(dir, s.Security.Dir)); err != nil {
				return err
			}
			authority, err := security.OpenAuthority(ca)
			if err != nil {
				return err
			}
			a.warn(security.CheckPrivate(filepath.Join(ca, security.AuthorityKeyFile)))
			for role := range strings.SplitSeq(args[0], ",") {
				if err := authority.Issue(dir, security.Role(role), args[1], life, hosts...); err != nil {
					return err
				}
				_, _ = fmt.Fprintln(a.stdout, filepath.Join(dir, role+".crt"))
			}
			return nil
		},
	}
	c.Flags().StringVar(&dir, "dir", "", "output `DIR` (default: security.dir)")
	c.Flags().StringSliceVar(&hosts, "host", nil, "host `NAME` or IP address that curl, Prometheus and S3 clients use to reach the process")
	authorityFlags(c, &ca, &life)
	return c
}

// certificateJSON describes one certificate of a file.
type certificateJSON struct {
	File    string    `json:"file"`
	Holder  string    `json:"holder"`
	Issuer  string    `json:"issuer"`
	Expires time.Time `json:"expires"`
}

func newCertsShowCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "show [DIR|FILE]",
		Short: "Show the holder and expiry of certificates (default: those in security.dir)",
		Args:  cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, _, err := a.settings(cmd, nil)
			if err != nil {
				return err
			}
			list, err := certificatesAt(a.printer, append(args, s.Security.Dir)[0])
			if err != nil {
				return err
			}
			if a.output == "json" {
				return a.json(list)
			}
			t := a.table("FILE", "HOLDER", "ISSUER", "EXPIRES")
			for _, c := range list {
				t.row(c.File, c.Holder, c.Issuer, timeText(c.Expires))
			}
			return t.flush()
		},
	}
	a.outputFlag(c.Flags())
	return c
}

func certificatesAt(out *printer, place string) (list []certificateJSON, err error) {
	files := []string{place}
	if entries, err := os.ReadDir(place); err == nil {
		files = nil
		for _, e := range entries {
			if strings.HasSuffix(e.Name(), ".crt") {
				files = append(files, filepath.Join(place, e.Name()))
			}
		}
	}
	for _, file := range files {
		all, err := security.ReadCertificates(file)
		if err != nil {
			return nil, err
		}
		out.warn(security.CheckPrivate(strings.TrimSuffix(file, ".crt") + ".key"))
		for _, c := range all {
			holder := c.Subject.CommonName
			if id, err := security.IdentityOf(c); err == nil {
				holder = id.URI().String()
			}
			list = append(list, certificateJSON{File: file, Holder: holder, Issuer: c.Issuer.CommonName, Expires: c.NotAfter})
		}
	}
	if len(list) == 0 {
		return nil, errors.New(place + " holds no certificate; create one with `millrace certs issue`")
	}
	return list, nil
}
