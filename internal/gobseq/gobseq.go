// Package gobseq sends a long sequence through encoding/gob in bounded memory. As one slice it would be
// buffered whole, on both sides.
package gobseq

import (
	"encoding/gob"
	"iter"
)

// Write encodes a sequence, which may be nil, with so many values in each message. An empty message ends it.
func Write[T any](to *gob.Encoder, values iter.Seq[T], atOnce int) error {
	batch := make([]T, 0, atOnce)
	if values != nil {
		for v := range values {
			if len(batch) == atOnce {
				if err := to.Encode(batch); err != nil {
					return err
				}
				batch = batch[:0]
			}
			batch = append(batch, v)
		}
	}
	if err := to.Encode(batch); err != nil || len(batch) == 0 {
		return err
	}
	return to.Encode(batch[:0])
}

// Read sets values to a sequence that decodes what comes next, once. That ends early if it sets failed.
func Read[T any](from *gob.Decoder, values *iter.Seq[T], failed *error) {
	*values = func(yield func(T) bool) {
		for batch := []T(nil); *failed == nil; {
			clear(batch) // gob leaves the fields alone that were zero
			if *failed = from.Decode(&batch); *failed != nil || len(batch) == 0 {
				return
			}
			for _, v := range batch {
				if !yield(v) {
					return
				}
			}
		}
	}
}
