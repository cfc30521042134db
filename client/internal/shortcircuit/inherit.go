package shortcircuit

import (
	"os"
)

// Local returns the descriptor that reads use, and where the version begins in it; nil if there is none.
func (f *File) Local() (_ *os.File, base int64) {
	w := f.whole.Load()
	if w == nil {
		return nil, 0
	}
	return w.handle.shared.file, w.handle.shared.base
}

// Inherited is a descriptor that the client of another process was using. It may be the last way to
// its version. The last File that uses it closes it.
type Inherited struct{ shared *sharedFile }

// Inherit has reads use such a descriptor. All files that share one pass the same to, which begins as the zero value.
func (f *File) Inherit(to *Inherited, file *os.File, base int64) {
	c := f.cache
	c.mu.Lock()
	if to.shared == nil {
		to.shared = &sharedFile{cache: c, id: f.remote.ID(), file: file, base: base, length: f.remote.Size(), gone: true, inherited: true}
		c.reserved++
	}
	to.shared.users++
	c.mu.Unlock()
	f.Use(Handle{shared: to.shared})
}
