# The tools for the tests of the chart and the CSI driver. Helm and Kubernetes take many
# minutes to compile, so they are pinned builds of conda-forge, which micromamba installs.
# Without it the tests of the chart are skipped, unless you put Helm at .tools/helm/bin/helm.

HELM_PACKAGES := kubernetes-helm=4.2.0
KUBERNETES_PACKAGES := kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16

tools test-go: $(TOOLS)/csi-sanity
ifneq ($(SUITE),gate)
test-go: $(TOOLS)/kubeconform $(TOOLS)/k8s-schemas/swagger.json $(if $(shell command -v micromamba),$(TOOLS)/helm/installed)
endif

$(TOOLS)/csi-sanity $(TOOLS)/kubeconform: $(TOOLS)/%: etc/tools/%/go.mod etc/tools/%/go.sum
	$(call tool,$*)
	@touch $@

$(TOOLS)/helm/installed: CONDA_PACKAGES := $(HELM_PACKAGES)
$(TOOLS)/kubernetes/installed: CONDA_PACKAGES := $(KUBERNETES_PACKAGES)
$(TOOLS)/helm/installed $(TOOLS)/kubernetes/installed: etc/tools/kubernetes.mk
	$(conda-install)

# $(call schemas,MODULE,FILES) copies files of a module that k8s-schemas pins.
schemas = cd etc/tools/k8s-schemas && $(GO) mod download "$$($(GO) list -m -f '{{.Path}}@{{.Version}}' $(1))" && \
	install -D -m 644 -t $(@D) "$$($(GO) list -m -f '{{.Dir}}' $(1))"/$(2)

$(TOOLS)/k8s-schemas/swagger.json: etc/tools/k8s-schemas/go.mod etc/tools/k8s-schemas/go.sum
	$(call schemas,github.com/cert-manager/cert-manager,deploy/crds/cert-manager.io_*.yaml)
	$(call schemas,github.com/prometheus-operator/prometheus-operator,example/prometheus-operator-crd/*_servicemonitors.yaml)
	$(call schemas,github.com/prometheus-operator/prometheus-operator,example/prometheus-operator-crd/*_prometheusrules.yaml)
	$(call schemas,k8s.io/kubernetes,api/openapi-spec/swagger.json)
