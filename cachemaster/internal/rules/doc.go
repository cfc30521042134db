// Package rules manages the rules for what stays in the cache (see package rule): it checks
// and commits changes, pushes them to the workers, and tells workers which of their cached
// versions are outdated, so that these release their pins and quotas (versioncheck.go).
//
// Workers enforce the rules. Rules can be changed while workers or under-stores are down.
package rules
