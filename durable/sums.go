package durable

import "millrace/block"

// pageSums are the checksums of a file's pages, for as long as it is written in order.
type pageSums struct {
	crcs   []uint32
	length int64
	broken bool
}

func (s *pageSums) write(p []byte, off int64) {
	if s.broken || off != s.length {
		*s = pageSums{broken: true}
		return
	}
	for len(p) > 0 {
		at := int(s.length % block.PageSize)
		if at == 0 {
			s.crcs = append(s.crcs, 0)
		}
		n, last := min(len(p), int(block.PageSize)-at), &s.crcs[len(s.crcs)-1]
		*last = block.UpdateChecksum(*last, p[:n])
		s.length += int64(n)
		p = p[n:]
	}
}

func (s *pageSums) truncate(size int64) {
	if size < s.length {
		*s = pageSums{broken: true}
	}
}
