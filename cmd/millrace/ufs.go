package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/redact"
	"millrace/internal/ufskind"
	"millrace/launch"
)

func newUFSCommand(a *app) *cobra.Command {
	c := &cobra.Command{Use: "ufs", Short: "Bind under-stores to paths of the namespace"}
	c.AddCommand(
		newUFSAddCommand(a),
		newUFSApplyCommand(a),
		newUFSSetCommand(a),
		a.withOutput(&cobra.Command{Use: "ls", Short: "List the under-stores and their paths", RunE: a.withClient(listUFS)}),
		newUFSRemoveCommand(a),
		newUFSImportCommand(a),
	)
	return c
}

func newUFSAddCommand(a *app) *cobra.Command {
	var options []string
	c := &cobra.Command{
		Use:   "add PATH URI",
		Short: "Bind an under-store, such as s3://bucket/prefix, to a path",
		Long: "Binds an under-store, such as s3://bucket/prefix, az://container, gs://bucket,\nhdfs://namenode/dir or file:///dir, to a path.\n" +
			"With native: the cluster keeps the files itself, with up to three copies on the workers' disks.\n" + ufsOptionsHelp(),
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			opts, err := parseUFSOptions(options)
			if err != nil {
				return err
			}
			uri, err := checkURI(args[1])
			if err != nil {
				return err
			}
			cl, err := a.connect(cmd, &args[0])
			if err != nil {
				return err
			}
			bound, err := cl.AddUFS(cmd.Context(), args[0], uri, opts)
			if err == nil {
				a.warnAll(bound.Warnings)
				warnUnserved(cmd.Context(), a.printer, cl, args[0])
			}
			return errors.Join(err, cl.Close())
		},
	}
	addUFSOptFlag(c, &options)
	return c
}

// warnUnserved reports the workers that cannot use an under-store that was just bound; so far only
// the masters have tested it.
func warnUnserved(ctx context.Context, out *printer, cl *client.Client, p string) {
	troubles, err := cl.CheckUFS(ctx, p, true)
	if err != nil {
		_, _ = fmt.Fprintln(out.stderr, "millrace: warning: it is bound, but the workers' access to it could not be checked: "+oneLine(err.Error()))
	}
	for _, t := range troubles {
		_, _ = fmt.Fprintln(out.stderr, "millrace: warning: it is bound, but does not serve "+oneLine(t.Role+" "+t.Member+": "+t.Error))
	}
}

func addUFSOptFlag(c *cobra.Command, options *[]string) {
	c.Flags().StringArrayVar(options, "ufs-opt", nil, "under-store option, `key=value`; may be repeated (see millrace ufs add --help)")
}

func listUFS(ctx context.Context, out *printer, cl *client.Client, _ []string) error {
	list, err := cl.ListUFS(ctx)
	if err != nil {
		return err
	}
	if out.output == "json" {
		return out.json(noNil(list))
	}
	t := out.table("PATH", "URI", "OPTIONS")
	for _, m := range list {
		t.row(m.Path, m.URI, optionsText(m.Options))
	}
	return t.flush()
}

func newUFSRemoveCommand(a *app) *cobra.Command {
	var free bool
	c := &cobra.Command{
		Use:   "rm PATH",
		Short: "Unbind an under-store; its data is not deleted",
		Long: `Unbinds the under-store at a path. Its data is not deleted. A native one must be empty.
With write=back it first waits for all pending uploads, as flush does, and fails if one is
refused; "pending --discard --all" gives them up.

Its cached data is kept for a while (worker.keep_unbound, one hour by default), and is
reused if the same URI is bound again. It is the first to be evicted; --free evicts it now.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := a.connect(cmd, &args[0])
			if err != nil {
				return err
			}
			if err := flushBeforeLeaving(cmd.Context(), a.printer, cl, args[0]); err != nil {
				return errors.Join(err, cl.Close())
			}
			if !free {
				return errors.Join(cl.RemoveUFS(cmd.Context(), args[0]), cl.Close())
			}
			ctx, shown := a.tally(cmd.Context(), "free "+args[0])
			freed, err := cl.RemoveAndFreeUFS(ctx, args[0])
			shown.clear()
			if err = errors.Join(err, cl.Close()); err != nil {
				return err
			}
			_, err = fmt.Fprintf(a.stdout, "freed %s, %s\n", plural(freed.Files, "file", "files"), sizeText(freed.Bytes))
			return err
		},
	}
	c.Flags().BoolVar(&free, "free", false, "also evict its cached data")
	return c
}

func newUFSImportCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "import PATH",
		Short: "Show the links, modes and times that objects have in their metadata",
		Long: `Reads the metadata of each object below a directory, and adds its link, mode, owner and time to the
bucket's attribute index. This is for what s3fs, rclone or an earlier release has uploaded, and for the
last uploads of a cluster that was lost. It needs write=back, or write=through and index=on.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			cl, err := a.connect(cmd, &args[0])
			if err != nil {
				return err
			}
			done, err := cl.ImportAttributes(cmd.Context(), args[0])
			if err = errors.Join(err, cl.Close()); err != nil {
				return err
			}
			_, err = fmt.Fprintf(a.stdout, "imported the attributes of %d of %s\n", done.Imported, plural(done.Objects, "object", "objects"))
			return err
		},
	}
}

func optionsText(m map[string]string) string {
	var list []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		list = append(list, k+"="+m[k])
	}
	return strings.Join(list, ",")
}

// parseUFSOptions reads the values of --ufs-opt.
func parseUFSOptions(list []string) (map[string]string, error) {
	return parsePairs("--ufs-opt", list)
}

// parsePairs parses an under-store's options, key=value. name is the flag or command for error
// messages, which never repeat a value, since it might be a secret.
func parsePairs(name string, list []string) (map[string]string, error) {
	m := map[string]string{}
	for _, s := range list {
		k, v, ok := strings.Cut(s, "=")
		if !ok || k == "" {
			return nil, usagef("%s: want key=value", name)
		}
		if holdsSecret(k) || redact.HasSignature("?"+v) {
			return nil, usagef("%s %s: a secret is not given on the command line; name the environment variable that holds it (such as secret_key_env or sas_token_env) or a file (such as credentials_file)", name, k)
		}
		if _, twice := m[k]; twice {
			return nil, usagef("%s %s is given twice", name, k)
		}
		m[k] = v
	}
	return m, nil
}

// holdsSecret says that a key would hold a secret rather than name one.
func holdsSecret(key string) bool {
	if strings.HasSuffix(key, "_env") || strings.HasSuffix(key, "_file") {
		return false
	}
	for _, word := range []string{"secret", "password", "token", "access_key", "account_key", "connection_string", "credential"} {
		if strings.Contains(strings.ToLower(key), word) {
			return true
		}
	}
	return false
}

// checkURI refuses what cannot be an under-store's URI, and returns it in the
// one form in which it is kept and compared: without a slash at its end.
func checkURI(uri string) (string, error) {
	uri, err := ufskind.Canonical(uri)
	if err != nil {
		return "", usageError{err}
	}
	// What is behind the host is a name of the under-store, byte by byte, and may
	// hold a "%" that escapes nothing.
	head, name := uri, ""
	if scheme, rest, ok := strings.Cut(uri, "://"); ok {
		if i := strings.IndexByte(rest, '/'); i >= 0 {
			head, name = scheme+"://"+rest[:i], rest[i:]
		}
	}
	u, err := url.Parse(head)
	switch {
	case err != nil, u.Scheme == "" && strings.Contains(uri, "="): // it may be a connection string
		return "", usagef("the under-store's URI cannot be parsed, want one like s3://bucket/prefix, hdfs://namenode/dir, file:///dir or native:")
	case u.User != nil && (!ufskind.Of(uri).AtSign || strings.Contains(u.User.String(), ":")):
		return "", usagef("%s: credentials do not belong in the URI", u.Redacted()+name)
	case u.Scheme == "":
		return "", usagef("%q is not an under-store URI, want one like s3://bucket/prefix, hdfs://namenode/dir, file:///dir or native:", uri)
	}
	if known := launch.UnderStores(); known[u.Scheme] == nil {
		return "", errs.E(errs.Unsupported, "open under-store", uri,
			fmt.Errorf("scheme %q is unknown, known are %s", u.Scheme, strings.Join(slices.Sorted(maps.Keys(known)), ", ")))
	}
	if trimmed := strings.TrimRight(uri, "/"); strings.Contains(trimmed, "://") {
		return trimmed, nil
	}
	return uri, nil
}
