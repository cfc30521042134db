package tree

import "millrace/api"

// keys compares the records of keys with their indexes and their inodes.
func (v *verifier) keys() {
	for rest := range v.rows(key(keys)) {
		volume, name := splitNumber(rest)
		if record[api.TreeKey](v, key(keys)+rest) != nil {
			v.key(v.Tx().Key(volume, name))
		}
	}
	for rest := range v.rows(key(queues)) {
		if name := rest[min(3*numberSize, len(rest)):]; v.Tx().Key(number(rest), name).saved.queued != key(queues)+rest {
			v.problem(Inode{}, "a queue has the key %q at another place than its record says", name)
		}
	}
	for rest := range v.rows(key(lanes)) {
		if name := rest[min(4*numberSize, len(rest)):]; v.Tx().Key(number(rest), name).saved.lane != key(lanes)+rest {
			v.problem(Inode{}, "a lane has the key %q at another place than its record says", name)
		}
	}
	for rest := range v.rows(key(pins)) {
		if k := v.Tx().Key(number(rest), rest[min(2*numberSize, len(rest)):]); !k.IsPinned() || k.pinRow() != key(pins)+rest {
			v.problem(Inode{}, "a content is pinned for the key %q, whose record does not need it", k.Name)
		}
	}
	for rest := range v.rows(key(pendingKeys)) {
		if volume, name := splitNumber(rest); !v.Tx().Key(volume, name).IsPending() {
			v.problem(Inode{}, "the key %q is among the pending ones, and its record is not", name)
		}
	}
}

func (v *verifier) key(k *Key) {
	t := v.Tx()
	switch n := t.InodeOf(k); {
	case k.saved.queued != "" && t.get(k.saved.queued) == nil, k.IsPending() && t.get(key(pendingKeys, k.Volume)+k.Name) == nil:
		v.problem(n, "the key %q is missing in its queue, or among the pending ones", k.Name)
	case k.IsPinned() && (!k.IsPending() || t.get(k.pinRow()) == nil):
		v.problem(n, "the key %q has a pinned state, but is not pending or pins no content", k.Name)
	case k.IsPending():
	case !n.Exists() && len(k.GetTag()) > 0:
		v.problem(n, "the key %q has lost its inode, and no delete is pending", k.Name)
	case n.Exists() && !n.IsDir() && k.GetStored().GetVersion() != n.GetVersion():
		v.problem(n, "has another version than its key %q, and no upload is pending", k.Name)
	}
}

// hasKey checks that a name under write-back is known to the uploader.
func (v *verifier) hasKey(n Inode, dir uint64, name string) {
	t := v.Tx()
	if t.Volume(n.GetVolume()).GetWriteBack() && t.rooted(dir) && t.get(key(keys, n.GetVolume())+KeyName(t.Path(dir, name), n)) == nil {
		v.problem(n, "has the name %q in directory %d, and no key for it", name, dir)
	}
}
