package tree_test

import (
	"millrace/cachemaster/internal/treetest"
	"millrace/cachemaster/tree"
)

// The operations of the fixture are compared with their Effects.
func init() { tree.CheckEffects = treetest.CheckEffects } //nolint:gochecknoinits // the fixture cannot import it
