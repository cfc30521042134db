package fuse

import "github.com/prometheus/client_golang/prometheus"

// gauges returns the metrics of what the mount holds.
func (fs *fileSystem) gauges() (all []prometheus.Collector) {
	gauge := func(name, help string, value func() int) {
		all = append(all, prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help},
			func() float64 { return float64(value()) }))
	}
	gauge("millrace_fuse_nodes", "Files and directories that the kernel refers to.", fs.paths.NodeCount)
	gauge("millrace_fuse_known_entries", "Answers of the masters that are kept.", fs.Entries.Len)
	gauge("millrace_fuse_known_entry_bytes", "Memory that they take, about.", fs.Entries.Bytes)
	gauge("millrace_fuse_open_files", "Open file descriptors.", fs.Files.Len)
	gauge("millrace_fuse_writing_files", "Files that are open for writing.", fs.paths.DraftCount)
	gauge("millrace_fuse_open_dirs", "Open directories.", fs.Dirs.Len)
	gauge("millrace_fuse_locks", "File locks that the mount holds across hosts.", fs.Locks.Held)
	return append(all, prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "millrace_fuse_locks_lost_total", Help: "File locks that were lost, because the masters did not hear from the mount in time.",
	}, func() float64 { return float64(fs.Locks.Losses()) }), prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "millrace_fuse_crashes_total", Help: "Crashes of the mount's process that the mount has survived.",
	}, func() float64 { return float64(fs.terms.Crashes) }))
}

// register adds all to reg, which may be nil, and returns how to undo it.
func register(reg prometheus.Registerer, all []prometheus.Collector) (undo func(), err error) {
	var done []prometheus.Collector
	undo = func() {
		for _, c := range done {
			reg.Unregister(c)
		}
	}
	if reg == nil {
		return undo, nil
	}
	for _, c := range all {
		if err := reg.Register(c); err != nil {
			undo()
			return nil, err
		}
		done = append(done, c)
	}
	return undo, nil
}
