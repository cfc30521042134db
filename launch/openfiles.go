package launch

import (
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/errs"
)

// The roles of a process share its limit of open files, and each would keep thousands open.
// A worker saves an open for the next remote read. A mount saves a request to the worker,
// which costs several times as much, so it gets the larger share.

// FilesOfCaches is how many files the cache directories of a worker may keep open
// together: half of all, or a quarter where a mount runs in the same process.
func FilesOfCaches(limit uint64, beside bool) uint64 {
	if beside {
		return limit / 4
	}
	return limit / 2
}

// filesOfMount is how many files a mount may keep open: three quarters of all but
// the first few, or five eighths beside a worker, as far as a client keeps that many.
func filesOfMount(limit uint64, beside bool) int {
	if beside {
		return client.ShareOfFiles(limit, 5)
	}
	return client.ShareOfFiles(limit, 6)
}

// filesOfGateway is how many files a gateway may keep open: as many as a mount would in
// its place, or what mount and worker leave where it runs beside both.
func filesOfGateway(limit uint64, worker, mount bool) int {
	if mount {
		return client.ShareOfFiles(limit, 1)
	}
	return filesOfMount(limit, worker)
}

// FewFiles is the number of open files of a cache directory below which a warning is due, because
// many cache hits must then open their file first.
const FewFiles = 1024

// MoreFiles is the advice for a limit of open files that is too low.
const MoreFiles = "raise the limit with ulimit -n, or LimitNOFILE= of the service"

// OpenFilesLimit returns how many files this process may have open.
func OpenFilesLimit() (uint64, error) {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return 0, errs.Wrap(err, "ask for the limit of open files", "")
	}
	return limit.Cur, nil
}
