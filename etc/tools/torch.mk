# A current torch for the full suite and the benchmark: conda-forge has a build without CUDA.
# Without micromamba, set CURRENT_TORCH_PYTHON.

ifneq ($(shell command -v micromamba),)
test-python-torch: $(if $(filter-out gate,$(SUITE)),$(TOOLS)/torch/installed)
test-go: $(and $(filter-out gate,$(SUITE)),$(filter ./... ./test/e2e ./bench ./bench/...,$(PKG)),$(TOOLS)/torch/installed)
bench-training: $(TOOLS)/torch/installed
endif

$(TOOLS)/torch/created: CONDA_PACKAGES := pytorch-cpu=2.14.1 python=3.13 pip
$(TOOLS)/torch/created: etc/tools/torch.mk
	$(conda-install)

$(TOOLS)/torch/installed: $(TOOLS)/torch/created sdk/python/requirements-dev.txt
	$(@D)/bin/python -m pip install -q --root-user-action ignore -c sdk/python/requirements-dev.txt torchdata==0.11.0 numpy pytest safetensors h5py==3.16.0 lmdb==3.1.0
	@touch $@
