// Package k8s tests the Helm chart and docs/kubernetes.md, whose files and commands it
// takes from the page by the comment in their first line.
//
// `make test-full` validates them against the schemas of the API. `make test-k8s` carries them
// out in the cluster of cluster.sh, by the tests that have the build tag k8s.
package k8s
