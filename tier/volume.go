package tier

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/vfs"
	"millrace/tier/internal/index"
)

// Names in a cache directory.
const (
	formatFile = "format"
	lockFile   = "lock"
	dataDir    = "data"
	heldDir    = "held"
	indexDir   = "index"
	tempSuffix = ".tmp"
)

// defaultBlock is the size of a block before the file system was asked.
const defaultBlock = 4096

// volume is a cache directory as a place on a file system: its lock, layout, ledger, index log and
// health. It does not know which parts are in it.
type volume struct {
	cfg Config
	fs  vfs.FS
	log *slog.Logger

	root     string
	block    int64  // of the file system, in bytes
	device   uint64 // that the directory is on; 0 if it is not known
	lock     vfs.File
	canPunch bool // parts above wholeLimit are evicted by block
	canLease atomic.Bool

	ledger ledger
	index  index.Log
	// unknown is set if a file takes more space than its recorded pages, or is not in the index:
	// the next start has to examine all files.
	unknown atomic.Bool

	health
	ioErrors atomic.Int64
	warned   atomic.Bool // the first of a run of disk errors was logged
}

// formatInfo is the content of the format file.
type formatInfo struct {
	Format    int    `json:"format"`
	ClusterID string `json:"cluster_id"`
}

// open locks the directory, checks what it is and makes what is missing.
func (d *volume) open(clusterID string, boot [16]byte) (err error) {
	if err := d.fs.MkdirAll(d.root, 0o700); err != nil {
		return fmt.Errorf("make cache directory: %w", err)
	}
	if err := d.checkOurs(); err != nil {
		return err
	}
	if err := d.takeLock(); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.lock.Close())
			d.lock = nil
		}
	}()
	if _, err := d.format(clusterID); err != nil {
		return err
	}
	for _, sub := range []string{dataDir, heldDir, indexDir} {
		if err := d.fs.MkdirAll(filepath.Join(d.root, sub), 0o700); err != nil {
			return fmt.Errorf("make cache directory: %w", err)
		}
	}
	// ext4 searches for a free inode near the directory of a new file, and skips each that was
	// freed in the last minutes. A full cache frees one for each that it takes, so it would skip
	// thousands for every small file.
	if err := d.fs.Spread(filepath.Join(d.root, dataDir)); err != nil {
		d.log.Debug("spreading the cache's directories over the disk", "dir", d.root, "err", err)
	}
	space, err := d.fs.Statfs(d.root)
	if err != nil {
		return err
	}
	fi, err := d.lock.Stat()
	if err != nil {
		return err
	}
	if n, ok := fileNumbers(fi); ok {
		d.device = n.device
	}
	most := min(int64(d.cfg.Capacity), space.Total) // a small disk has a small index, whatever it may take
	d.block = max(space.BlockSize, 512)
	d.index = index.Log{
		FS: d.fs, Dir: filepath.Join(d.root, indexDir), Boot: boot,
		Chunk: roundUp(min(max(most/256, 64<<10), 4<<20), d.block),
	}
	return d.probe()
}

// checkOurs refuses a directory that holds other things than a cache.
func (d *volume) checkOurs() error {
	entries, err := d.fs.ReadDir(d.root)
	if err != nil {
		return fmt.Errorf("read cache directory: %w", err)
	}
	var other string
	for _, e := range entries {
		switch e.Name() {
		case formatFile:
			return nil
		case lockFile, "lost+found", formatFile + tempSuffix:
		default:
			other = e.Name()
		}
	}
	if other == "" {
		return nil
	}
	return errs.E(errs.Invalid, "open cache directory", d.root,
		fmt.Errorf("it is not a cache directory and not empty: it holds %q", other)).
		WithHint("name an empty directory")
}

func (d *volume) takeLock() error {
	name := filepath.Join(d.root, lockFile)
	f, err := d.fs.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("open cache directory's lock: %w", err)
	}
	if err := f.Lock(); err != nil {
		holder := "another process"
		pid, readErr := vfs.ReadFile(d.fs, name, 32)
		if n, atoiErr := strconv.Atoi(strings.TrimSpace(string(pid))); readErr == nil && atoiErr == nil && n > 0 {
			holder = fmt.Sprintf("process %d", n)
		}
		closeErr := f.Close()
		if errors.Is(err, vfs.ErrLocked) {
			return errs.E(errs.Busy, "open cache directory", d.root, fmt.Errorf("it is in use by %s", holder))
		}
		return errors.Join(fmt.Errorf("lock cache directory: %w", err), closeErr)
	}
	err = f.Truncate(0)
	if err == nil {
		_, err = f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
	}
	if err != nil { // on a full disk the lock holds without a name in it
		d.ioError("write lock file", err)
	}
	d.lock = f
	return nil
}

// format returns the cluster that the directory belongs to, "" if to none. It
// is an error if that is another one than clusterID, or the format another
// release's. A directory without a format gets ours.
func (d *volume) format(clusterID string) (have string, err error) {
	info, err := readFormat(d.fs, d.root)
	if errors.Is(err, fs.ErrNotExist) {
		return "", d.writeFormat("")
	}
	if err != nil {
		return "", err
	}
	if info.Format != index.FormatVersion {
		return "", errs.E(errs.Invalid, "open cache directory", d.root,
			fmt.Errorf("it has format %d, this release reads format %d", info.Format, index.FormatVersion)).
			WithHint("use the release that wrote it, or another directory")
	}
	if clusterID != "" && info.ClusterID != "" && info.ClusterID != clusterID {
		return "", errs.E(errs.Invalid, "open cache directory", d.root,
			fmt.Errorf("it belongs to cluster %s, this one is %s", info.ClusterID, clusterID)).
			WithHint("name another directory, or remove this one's content")
	}
	return info.ClusterID, nil
}

// readFormat reads what a cache directory is. Its error is of kind NotFound
// where it is none yet.
func readFormat(fsys vfs.FS, root string) (info formatInfo, err error) {
	name := filepath.Join(root, formatFile)
	data, err := vfs.ReadFile(fsys, name, 4<<10)
	if err != nil {
		return info, fmt.Errorf("read cache directory's format: %w", err)
	}
	if err := json.Unmarshal(data, &info); err != nil {
		return info, errs.E(errs.Invalid, "open cache directory", name, err)
	}
	return info, nil
}

func (d *volume) writeFormat(clusterID string) error {
	data, err := json.Marshal(formatInfo{Format: index.FormatVersion, ClusterID: clusterID})
	if err != nil {
		return err
	}
	name := filepath.Join(d.root, formatFile)
	if err := vfs.WriteFileAtomic(d.fs, d.root, name+tempSuffix, name, append(data, '\n')); err != nil {
		return fmt.Errorf("write cache directory's format: %w", err)
	}
	return nil
}

// probe finds out what the file system can do.
func (d *volume) probe() (err error) {
	name := filepath.Join(d.root, indexDir, "probe"+tempSuffix)
	f, err := d.fs.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("probe cache directory: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close(), d.fs.Remove(name)) }()
	d.canLease.Store(!errors.Is(f.Lease(), errors.ErrUnsupported))
	punch := f.PunchHole(0, d.block)
	d.canPunch = punch == nil
	if punch != nil {
		d.log.Info("file system cannot punch holes: large files are evicted as a whole", slog.Any("error", punch))
	}
	return nil
}

// pageCost is what a page takes on the disk.
func (d *volume) pageCost(g block.Geometry, page int64) int64 {
	return roundUp(g.Page(page).Length, d.block)
}

// overhead is what a unit takes beside its pages: space for the extents of a
// file that is written in any order.
func (d *volume) overhead(u *unit) int64 {
	first, end := u.unitPages()
	if end-first <= 4 {
		return 0
	}
	return (end - first + 127) / 128 * d.block
}

// charge is what a unit takes on the disk.
func (d *volume) charge(u *unit) int64 {
	n := roundUp(u.cachedBytes(), d.block)
	for _, page := range u.spoiledPages() {
		n += d.pageCost(u.part.geometry(), page)
	}
	if u.state.Load()&unitCharged != 0 {
		n += d.overhead(u)
	}
	return n
}

func (d *volume) partCharge(p *part) int64 {
	var n int64
	p.all(func(u *unit) { n += d.charge(u) })
	return n
}

// addUnknown charges space of a file that no page has, until the next start.
func (d *volume) addUnknown(bytes int64) {
	d.ledger.addUnknown(bytes)
	d.unknown.Store(true)
}

// spoil notes that the space of an absent page is taken all the same. p.mu is
// held.
func (d *volume) spoil(u *unit, page int64) {
	u.spoil(page)
	d.unknown.Store(true)
}

// prove takes the lease that shows that nobody else has the backing file.
// nil is the proof; where the file system had no leases as the directory was
// opened nothing is ever given out, and the part's lock is the proof. Anything
// else is none: descriptors may be out, also those of an earlier run.
func (d *volume) prove(f vfs.File) error {
	if !d.canLease.Load() {
		return nil
	}
	return f.Lease()
}

func (d *volume) unprove(f vfs.File) {
	if !d.canLease.Load() {
		return
	}
	if err := f.Unlease(); err != nil {
		d.ioError("end lease", err)
	}
}

// punchBlock gives the space of a block back. Behind the end of the file it
// goes on to where the last folio may end, so that none is cut.
func (d *volume) punchBlock(f vfs.File, u *unit) error {
	p := u.part
	e := p.geometry().PagesExtent(u.unitPages())
	length := roundUp(e.Length, d.block)
	if p.sendable() {
		length = roundUp(e.Length, largestFolio)
	}
	return f.PunchHole(e.Offset, length)
}

func (d *volume) logDropPart(p *part) error {
	if !p.has(partLogged) {
		return nil
	}
	return d.index.Append(index.AppendFrame(nil, &index.Record{Type: index.TypeDropPart, Serial: p.serial}))
}

// logDropPages records that the pages [first, end) of u are gone.
func (d *volume) logDropPages(u *unit, first, end int64) error {
	var frames []byte
	g := u.part.geometry()
	perBlock := int64(u.part.blockPages)
	for first < end {
		b := first / perBlock
		stop := min(end, (b+1)*perBlock, g.Pages())
		frames = index.AppendFrame(frames, &index.Record{
			Type: index.TypeDropPages, Serial: u.part.serial, Block: uint32(b),
			First: uint32(first - b*perBlock), Count: uint32(stop - first),
		})
		first = stop
	}
	return d.index.Append(frames)
}

// checkSameDisk refuses the path of a failed directory unless it holds that directory, or
// is empty on the same file system. To fill the disk below the mount point of one that is
// gone is worse than not to cache.
func (d *volume) checkSameDisk() error {
	if d.device == 0 {
		return nil // it was never open, so that this is its start
	}
	fi, err := d.fs.Stat(d.root + "/.") // follows a link
	if err != nil {
		return d.unusable(err)
	}
	_, err = d.fs.Stat(filepath.Join(d.root, formatFile))
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if n, ok := fileNumbers(fi); ok && n.device != d.device {
		return d.unusable(errors.New("it is empty and on another file system than before")).
			WithHint("mount its file system, or restart the worker to use this one")
	}
	return nil
}
