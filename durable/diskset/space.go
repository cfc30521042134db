package diskset

import (
	"cmp"
	"context"

	"millrace/block"
)

// Space is what the disks take at one moment.
type Space struct {
	Free     int64            // bytes; 0 if they are full
	ByDevice map[uint64]int64 // the same, of each file system that is fit
	Unfit    []error          // one for each of the other disks
}

// Space asks the disks.
func (s *Set) Space() Space {
	all := Space{ByDevice: make(map[uint64]int64)}
	for _, d := range s.disks {
		device, unknown := d.Device()
		free, err := d.free()
		if err = cmp.Or(d.Check(), unknown, err); err != nil {
			all.Unfit = append(all.Unfit, err)
		} else if _, shared := all.ByDevice[device]; !shared {
			all.Free, all.ByDevice[device] = all.Free+free, free
		}
	}
	return all
}

// IsFull reports whether there are disks that are fit, and none of them has space.
func (s Space) IsFull() bool { return s.Free == 0 && len(s.ByDevice) > 0 }

func (d *disk) free() (int64, error) {
	free, err := d.store.Free()
	if free < block.MinFreeSpace {
		return 0, err
	}
	return free, err
}

// HasSpaceBeside reports whether the disk of a replica is full, and another is not.
func (s *Set) HasSpaceBeside(replica uint64) bool {
	free, _ := s.find(replica).free()
	return free == 0 && s.Space().Free > 0
}

// Capacity returns the free space and the size of all replicas together, which deleting one does not change.
// It looks at every file.
func (s *Set) Capacity(ctx context.Context) (bytes int64) {
	for _, d := range s.disks {
		if d.Check() != nil {
			continue
		}
		ids, _ := d.store.List() // a disk that cannot be listed has none
		for i := 0; i < len(ids) && ctx.Err() == nil; i++ {
			bytes += d.store.Length(ids[i])
		}
	}
	return bytes + s.Space().Free
}
