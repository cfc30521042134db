package pathlist

import (
	"errors"
	"regexp"
	"slices"
	"strings"
)

// sizeEnd is the column up to which `aws s3 ls` pads a size, with its unit if it has one.
const sizeEnd = 30

var (
	listedObject = regexp.MustCompile(`^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d +\d+(\.\d+)? `)
	listedUnit   = regexp.MustCompile(`^(Bytes?|[KMGTPE]iB) `)
	listedPrefix = regexp.MustCompile(`^ +PRE `)
	listedTotal  = regexp.MustCompile(`^ *Total (Objects|Size): `)

	errNotListed = errors.New("it is no line of `aws s3 ls`: want date, time, size and key")
)

// isListing reports whether the text is the output of `aws s3 ls`. A prompt or a warning may
// stand above it.
func isListing(t *text) bool {
	return slices.ContainsFunc(t.ahead[:min(len(t.ahead), 3)], func(l numbered) bool {
		return listedObject.MatchString(l.line) || listedPrefix.MatchString(l.line) || listedTotal.MatchString(l.line)
	})
}

func readListing(t *text, o Options, emit func(Line) error) error {
	for t.next() {
		l := Line{Number: t.number, Path: t.line, Key: true}
		object, prefix := listedObject.FindString(t.line), listedPrefix.FindString(t.line)
		switch {
		case object != "":
			if l.Path = t.line[len(object):]; len(object) <= sizeEnd { // otherwise "KiB " begins the key
				l.Path = l.Path[len(listedUnit.FindString(l.Path)):]
			}
			if l.Path == "" || isMarker(l.Path) {
				continue
			}
			l.Err = checkKey(l.Path)
		case prefix != "" && !o.HasBase:
			return errors.New("it was listed without --recursive, so its names are not whole keys: list it with --recursive, or give the listed URI as --base")
		case prefix != "":
			l.Path = strings.TrimSuffix(t.line[len(prefix):], "/")
			l.Err = checkKey(l.Path)
		case ignored(t.line) || listedTotal.MatchString(t.line):
			continue
		default:
			l.Err = errNotListed
		}
		if err := emit(l); err != nil {
			return err
		}
	}
	return t.err
}
