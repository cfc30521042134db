# The S3 servers that the tests run beside versitygw, and clients: pinned builds of conda-forge, which
# micromamba installs. Without it they are looked for in PATH.

ifneq ($(shell command -v micromamba),)
tools test-go: $(TOOLS)/minio/installed
ifneq ($(SUITE),gate)
test-go: $(TOOLS)/weed/installed $(TOOLS)/rclone/installed $(TOOLS)/aws/installed
endif
endif

$(TOOLS)/minio/installed: CONDA_PACKAGES := minio-server=2025.01.20.14.49.07
$(TOOLS)/weed/installed: CONDA_PACKAGES := seaweedfs=4.18
$(TOOLS)/rclone/installed: CONDA_PACKAGES := rclone=1.73.3
$(TOOLS)/aws/installed: CONDA_PACKAGES := awscli=2.36.47
$(foreach name,minio weed rclone aws,$(TOOLS)/$(name)/installed): etc/tools/servers.mk
	$(conda-install)

# The emulators of Azure and Google Cloud Storage.
tools test-go: $(TOOLS)/fake-gcs-server $(if $(HAVE_NODE),$(TOOLS)/azurite/installed)

$(TOOLS)/fake-gcs-server: etc/tools/fake-gcs-server/go.mod etc/tools/fake-gcs-server/go.sum
	$(call tool,fake-gcs-server)
	@touch $@

$(TOOLS)/azurite/installed: etc/tools/azurite/package-lock.json
	mkdir -p $(@D) && cp $(<D)/package*.json $(@D)
	cd $(@D) && npm ci --ignore-scripts --no-audit --no-fund
	@touch $@
