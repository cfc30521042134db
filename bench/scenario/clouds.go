package scenario

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/internal/testenv"
	"millrace/test/relay"
)

// The bare client of a cloud asks for ranges, and writes them to the disk.
const (
	httpClient      = "http"
	httpConnections = 32
	// The default of Azure's SDK, and the size of our ranges. Azurite computes an MD5 of ranges up to
	// this size and of no larger ones, which the service does only on request.
	httpRange = 4 << 20
)

// onS3 is Millrace reading the same bytes from the site's bucket.
const onS3 = "up-s3"

// Cloud measures a cold read of an emulator behind the far link, beside a bare client and beside our
// rate on S3. Each turn has a new emulator.
func Cloud(name string, launch func(ctx context.Context, dir string) (*testenv.Emulator, error), d rig.Dataset, read work.Workload) work.Row {
	return work.Row{
		Name: name, Fixed: true, Link: system.Far(), Stored: []rig.Dataset{d},
		Systems: []system.System{system.Unmanaged(httpClient, score.Baseline), system.Up{}.Named("up"), system.Up{}.Named(onS3)},
		Targets: []score.Target{
			score.Rate().On("up").Beside(httpClient).AtLeast(0.8),
			score.Rate().On("up").Beside(onS3).AtLeast(0.8),
		},
		Work: func(ctx context.Context, t *work.Turn) error {
			if t.Name == onS3 {
				return read(ctx, t)
			}
			e, err := launch(ctx, t.Dir)
			if err != nil {
				return err
			}
			t.Defer(e.Stop)
			t.WatchExternal("emulator", e.PID())
			for _, o := range d.Objects {
				if err := e.Put(ctx, o.Key, o.Reader(), o.Size); err != nil {
					return err
				}
			}
			far, err := relay.Start(ctx, "127.0.0.1", e.URL, system.Far())
			if err != nil {
				return err
			}
			if t.Defer(far.Stop); t.Kind != score.Ours {
				return t.Measure(ctx, work.Size(d), func() error {
					return rig.Download(ctx, d, t.Dir, httpConnections, httpRange, func(ctx context.Context, o rig.Object, off, n int64, to io.Writer) error {
						return e.Get(ctx, far.URL(), o.Key, off, n, to)
					})
				})
			} else if err := bindCloud(ctx, t, d.Name, e, far.URL()); err != nil {
				return err
			}
			return read(ctx, t)
		},
	}
}

// bindCloud binds a directory at the top of the emulator's bucket, which hides that of the site.
// Its secrets go into files, since `up` runs already.
func bindCloud(ctx context.Context, t *work.Turn, dir string, e *testenv.Emulator, url string) error {
	add := []string{"ufs", "add", "/" + dir, e.URI + "/" + dir}
	for name, value := range e.Options(url) {
		for _, variable := range e.Env {
			if secret, ok := strings.CutPrefix(variable, value+"="); ok {
				name, value = strings.TrimSuffix(name, "_env")+"_file", filepath.Join(t.Dir, value)
				if err := os.WriteFile(value, []byte(secret), 0o600); err != nil {
					return err
				}
			}
		}
		add = append(add, "--ufs-opt", name+"="+value)
	}
	return t.Run(ctx, add...)
}
