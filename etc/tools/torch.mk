# PyTorch as its users install it, and other libraries of training jobs. With those of CUDA they take
# 5 GB, so all clones share one environment.

TORCH_PACKAGES := torch==2.16.0 torchdata==0.11.0 h5py==3.16.0 lmdb==3.1.0 fsspec numpy pytest safetensors
TORCH_DIR := $(HOME)/.cache/millrace-torch
export TORCH_PYTHON ?= $(TORCH_DIR)/bin/python
TORCH_ENV := $(and $(HAVE_PYTHON),$(filter $(TORCH_DIR)/%,$(TORCH_PYTHON)),$(TOOLS)/torch-installed)

tools test-go test-python-torch bench-training maintenance: $(TORCH_ENV)

$(TOOLS)/torch-installed: etc/tools/torch.mk sdk/python/requirements-dev.txt .python-version
	mkdir -p $(@D)
	$(PYTHON) -m venv $$(cmp -s .python-version $(TORCH_DIR)/.python-version || echo --clear) $(TORCH_DIR)
	$(TORCH_PYTHON) -m pip install -q --disable-pip-version-check --no-compile --no-cache-dir -c sdk/python/requirements-dev.txt $(TORCH_PACKAGES)
	cp .python-version $(TORCH_DIR)
	@touch $@
