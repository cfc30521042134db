package tree_test

import (
	"millrace/cachemaster/internal/treetest"
	"millrace/cachemaster/tree"
)

// Every operation of the fixture is compared with its Effects.
func init() { tree.CheckEffects = treetest.CheckEffects } //nolint:gochecknoinits // the fixture cannot import it
