// Nothing is built from these modules. They hold the schemas that test/k8s validates the
// chart against. After a change: go mod download MODULE@VERSION, and no go mod tidy.
module millrace/etc/tools/k8s-schemas

go 1.27.0

require (
	github.com/cert-manager/cert-manager v1.21.3
	github.com/prometheus-operator/prometheus-operator v0.92.1
	k8s.io/kubernetes v1.34.3
)
