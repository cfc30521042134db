package errs

import (
	"errors"
)

// Flat is an error as it passes to another process. The zero value stands for nil.
type Flat struct {
	Kind Kind
	Text string
}

// Flatten keeps the kind and the text of an error, which may be nil.
func Flatten(err error) Flat {
	if err == nil {
		return Flat{}
	}
	return Flat{KindOf(err), err.Error()}
}

// Err is the reverse of Flatten.
func (f Flat) Err() error {
	if f.Text == "" {
		return nil
	}
	return E(f.Kind, "", "", errors.New(f.Text))
}
