package s3fs

import (
	"context"
	"errors"
	"slices"
	"strings"

	"millrace/internal/errs"
)

// orderSample is how many keys CheckOrder looks at.
const orderSample = 100

// unordered is the error for a server that lists in another order than that of bytes.
func unordered() *errs.Error {
	return errs.E(errs.Unsupported, "", "", errors.New("the server does not list keys in byte order")).
		WithHint(`a directory bucket (S3 Express One Zone) lists in no order: use a general purpose bucket. ` +
			`A proxy in front of SeaweedFS must pass the header Server on`)
}

// CheckOrder refuses a directory bucket by its name, and any other by its first keys; see
// ufs.CheckOrder. The order of a walk over a tree, which SeaweedFS has, passes; see
// treeorder.go.
func (s *Store) CheckOrder(ctx context.Context) error {
	if strings.HasSuffix(s.bucket, "--x-s3") || strings.HasSuffix(s.bucket, "--xa-s3") { // the latter is an access point of one
		return unordered()
	}
	p, err := s.listNames(ctx, s.listInput(s.prefix, "", orderSample))
	if err != nil { // there are credentials that may list only with a delimiter
		p, err = s.listNames(ctx, s.listInput(s.prefix, "/", orderSample))
	}
	if err == nil && !p.sorted(strings.Compare) && !p.sorted(compareAsTree) {
		return unordered()
	}
	return nil
}

// compareAsTree compares keys component by component.
func compareAsTree(a, b string) int {
	return slices.Compare(strings.Split(a, "/"), strings.Split(b, "/"))
}

// sorted reports whether the keys, and the common prefixes, are in an order.
func (p *page) sorted(compare func(a, b string) int) bool {
	return slices.IsSortedFunc(p.prefixes, compare) && slices.IsSortedFunc(p.objects, func(a, b object) int { return compare(a.key, b.key) })
}
