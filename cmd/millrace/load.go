package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"millrace/client"
	"millrace/loadjob"
)

// badLinesNamed is how many lines of a list are named for each reason why they cannot be used.
const badLinesNamed = 10

// loadFlags are those of the command load.
type loadFlags struct {
	client.Load

	lists  listFlags
	detach bool
}

func newLoadCommand(a *app) *cobra.Command {
	var l loadFlags
	c := &cobra.Command{
		Use:   "load PATH...",
		Short: "Load files into the cache and show the progress",
		Long: `Loads all files under the paths into the cache. Files that fail are reported, and the rest
are loaded. A PATH may be a quoted glob pattern, or - to read paths from standard input.

Exits 0 only if every file is cached at the end. Ctrl-C stops the progress display; the job
keeps running.`,
		Example: "  millrace load '/tables/*.parquet' --newer-than 7d\n" +
			"  millrace load --from list.txt --bandwidth 200MiB\n" +
			"  millrace load --from train.csv.gz --column image --base /images\n" +
			"  millrace load /images --every '0 3 * * *' --on-change --detach",
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if l.Globs = slices.DeleteFunc(slices.Clone(args), func(p string) bool { return p == "-" }); len(l.Globs) < len(args) {
				l.lists.from = append(l.lists.from, "-")
			}
			if err := l.check(cmd); err != nil {
				return usageError{err}
			}
			files := &listFiles{stdin: cmd.InOrStdin(), connect: func() (*client.Client, error) { return a.connect(cmd) }}
			list, err := readLists(cmd.Context(), l.lists, files)
			if err := errors.Join(err, files.close()); err != nil {
				return err
			}
			cl, err := a.connect(cmd, append(list.mountPoint(), pathArgs(l.Globs)...)...)
			if err != nil {
				return err
			}
			return errors.Join(runLoad(cmd.Context(), a.printer, cl, &l, list), cl.Close())
		},
	}
	f := c.Flags()
	f.StringArrayVar(&l.lists.from, "from", nil, "read paths from a `FILE` or URI: one per line, CSV, JSON Lines, fairseq, an S3 Inventory or the output of aws s3 ls; - is standard input")
	f.StringArrayVar(&l.lists.columns, "column", nil, "`NAME` or number of the list's column with the paths; may be repeated")
	f.StringVar(&l.lists.base, "base", "", "`PATH` or URI that the list's relative paths and keys start from")
	f.StringVar(&l.Every, "every", "", "load now, and again at the times of a `CRON` expression, in UTC unless it begins with CRON_TZ=ZONE")
	f.BoolVar(&l.OnChange, "on-change", false, "load now, and again whenever a sync or an event finds new or changed files")
	detachFlag(f, &l.detach)
	loadOptionFlags(f, &l.Options)
	a.outputFlag(f)
	return c
}

// check refuses a wrong command line before anything is read or sent.
func (l *loadFlags) check(cmd *cobra.Command) error {
	if len(l.Globs)+len(l.lists.from) == 0 {
		return errors.New("requires at least 1 path, or a list of them: --from FILE")
	}
	if len(l.lists.from) == 0 && (len(l.lists.columns) > 0 || l.lists.base != "") {
		return errors.New("--column and --base need a list: --from FILE")
	}
	if cmd.Flags().Changed("every") {
		if _, err := loadjob.Next(l.Every, time.Now()); err != nil {
			return err
		}
	}
	return (*loadjob.Options)(&l.Options).Validate()
}

func runLoad(ctx context.Context, out *printer, cl *client.Client, l *loadFlags, list *loadList) (err error) {
	if l.Paths, err = list.resolve(ctx, cl); err != nil {
		return err
	}
	named := int64(badLinesNamed)
	if len(l.Paths) == 0 { // the list as a whole is wrong
		named = 1
	}
	bad := list.report(named, func(text string) { _, _ = fmt.Fprintln(out.stderr, "millrace: "+oneLine(text)) })
	if len(l.Paths)+len(l.Globs) == 0 {
		return errors.New("the list has no path to load")
	}
	id, err := cl.StartLoad(ctx, l.Load)
	if err != nil {
		return err
	}
	if l.Every != "" || l.OnChange {
		next, _ := loadjob.Next(l.Every, time.Now()) // none without --every
		_, _ = fmt.Fprintf(out.stderr, "this load is repeated %s; stop it with `millrace jobs cancel %s`\n", repeatText(l.Every, l.OnChange, next), id)
	}
	err = followOrDetach(ctx, out, cl, id, l.detach, list)
	if bad > 0 {
		err = errors.Join(err, fmt.Errorf("%s of the list could not be used", plural(bad, "line", "lines")))
	}
	return err
}

// followOrDetach follows a job that was just started, or prints its ID. list may be nil.
func followOrDetach(ctx context.Context, out *printer, cl *client.Client, id string, detach bool, list *loadList) error {
	if !detach {
		return followJob(ctx, out, cl, id, false, list)
	}
	if out.output == "json" {
		return out.json(map[string]string{"id": id})
	}
	_, err := fmt.Fprintln(out.stdout, id)
	return err
}
