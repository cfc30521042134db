# Millrace's targets. They need Go, and nothing else that they do not build
# themselves: pinned tools come from etc/tools, through the Go module proxy,
# into .tools, once. The tests of HDFS need Java, and Maven the first time, those of
# the Python package need Python 3.14; without them they are skipped, and say so.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := build
.DELETE_ON_ERROR:

GO ?= go
TOOLS := $(CURDIR)/.tools
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)

# The program, the tests, the linter and the tools are compiled in one way, so that they
# share the build cache, also between clones.
export CGO_ENABLED := 0
export GOFLAGS := $(sort $(shell $(GO) env GOFLAGS) -trimpath)

# Packages to test, lint or fuzz.
PKG ?= ./...

# How long the soak, the chaos or the fuzzing runs, and the seed of random decisions;
# empty: another each time, but for `make test`.
DURATION ?= 10m
SEED ?=

# Flags of the benchmarks; bin/bench -help lists them.
BENCH_FLAGS ?=

# The Python package is tested with the libraries of its requirements-dev.txt, which
# go into a virtual environment of their own. PYTHON names another interpreter.
PYTHON ?= python3
HAVE_PYTHON := $(shell $(PYTHON) -c 'import ensurepip, sys, venv; print("yes" if sys.version_info >= (3, 14) else "")' 2>/dev/null)
PYTHON_ENV := $(if $(HAVE_PYTHON),$(TOOLS)/python/installed)
define no-python
	@echo 'PYTHON PACKAGE SKIPPED: $(PYTHON) is not Python 3.14 or later with venv and pip' >&2
	@case ",$$MILLRACE_REQUIRE," in *,all,* | *,python,*) exit 1 ;; esac
endef

# The libraries are installed without bytecode, so that only what is imported is compiled: once.
unexport PYTHONDONTWRITEBYTECODE
# Under sudo, the mount of `up` would belong to the calling user, where tests expect their own.
unexport SUDO_UID SUDO_GID

# What ruff checks, from sdk/python.
PYTHON_SOURCES := . ../../bench/python ../../bench/work/training.py ../../test/chaos ../../test/python ../../test/hadoop ../../test/e2e

# The package as pip installs it, with its entry points, for those who have bin/python in
# PYTHONPATH. It has no program: MILLRACE_BINARY names that.
install-python = MILLRACE_WHEEL_PROGRAM= $(TOOLS)/python/bin/python -m pip install -q --no-deps --no-build-isolation --upgrade --target bin/python ./sdk/python

# The console is checked by tools that need Node.js 26, and tested in Chromium.
# Its headless shell takes a third less processor time than the whole browser.
export CHROMIUM ?= $(if $(shell command -v chromium-headless-shell),chromium-headless-shell,chromium)
CONSOLE := gateway/console
HAVE_NODE := $(shell command -v npm >/dev/null && node -p 'parseInt(process.versions.node) >= 26 ? "yes" : ""')
HAVE_BROWSER := $(and $(HAVE_NODE),$(shell command -v $(CHROMIUM)))
NODE_TOOLS := $(if $(HAVE_NODE),$(CONSOLE)/node_modules/.package-lock.json)
define no-console
	@echo 'CONSOLE SKIPPED: $@ needs $(1)' >&2
	@case ",$$MILLRACE_REQUIRE," in *,all,* | *,console,*) exit 1 ;; esac
endef

# Nothing here may look for a cloud's metadata service.
export AWS_EC2_METADATA_DISABLED := true
export MILLRACE_REQUIRE ?=

##@ Build

# The compiler takes a fifth less processor time if it collects garbage less often.
program = GOGC=400 $(GO) build -ldflags '-s -w -X main.version=$(VERSION)$(2)' -o $(1) ./cmd/millrace

.PHONY: build
build: ## build bin/millrace
	$(call program,bin/millrace)

.PHONY: proto
proto: $(TOOLS)/buf $(TOOLS)/protoc-gen-go ## generate the Go code of api/*.proto
	cd api && $(TOOLS)/buf format -w && PATH="$(TOOLS):$$PATH" $(TOOLS)/buf generate
	cd csi/registration && PATH="$(TOOLS):$$PATH" $(TOOLS)/buf generate --template ../../api/buf.gen.yaml

.PHONY: reference
reference: ## generate docs/reference and docs/openapi.json; as root, for the metrics of a mount
	$(GO) test ./cmd/millrace -run TestDefaultFile -update
	$(GO) test ./cmd/millrace ./gateway/console -run 'TestReference|TestOpenAPI' -update
	$(MAKE) test-go PKG=./test/observe TEST_FLAGS='-run TestMetricsReference -update'

# What wheels and packages are built for.
ARCHS ?= amd64 arm64
GO_ARCHS = $(subst x86_64,amd64,$(subst aarch64,arm64,$(ARCHS)))

# Static programs need no more of a system than its kernel, so that the oldest tag will
# do. The wheels' version is that of sdk/python/pyproject.toml.
.PHONY: wheel
wheel: $(PYTHON_ENV) ## the Python package with the program, for x86_64 and aarch64, into bin/wheels (ARCHS=x86_64: for one)
ifdef HAVE_PYTHON
	for platform in $(subst amd64,amd64:x86_64,$(subst arm64,arm64:aarch64,$(GO_ARCHS))); do \
		program=bin/wheels/$${platform#*:}/millrace; \
		GOOS=linux GOARCH=$${platform%:*} $(call program,$$program); \
		MILLRACE_WHEEL_PROGRAM=$(CURDIR)/$$program MILLRACE_WHEEL_PLATFORM=manylinux2014_$${platform#*:} \
			$(TOOLS)/python/bin/python -m pip wheel -q --no-deps --no-build-isolation -w bin/wheels ./sdk/python; \
	done
	@ls -l bin/wheels/*.whl
else
	$(no-python)
endif

# Package managers need versions that grow, which the names of commits do not.
PACKAGE_VERSION ?= 0.1.0~git$(shell TZ=UTC git log -1 --date=format-local:%Y%m%d%H%M%S --format=%cd.%h)
CA_BUNDLE ?= $(firstword $(wildcard /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt))

.PHONY: package
package: build $(TOOLS)/nfpm ## .deb, .rpm and static programs with checksums, for x86_64 and aarch64, into bin/packages
	rm -rf bin/packages
	for arch in $(GO_ARCHS); do \
		GOOS=linux GOARCH=$$arch $(call program,bin/packages/millrace-linux-$$arch); \
		PATH="$(TOOLS):$$PATH" etc/package/build.sh bin/packages/millrace-linux-$$arch $$arch '$(PACKAGE_VERSION)' bin/packages; \
	done
	cd bin/packages && sha256sum millrace* | tee SHA256SUMS
	$(if $(CA_BUNDLE),install -m 644 $(CA_BUNDLE) bin/ca-certificates.crt)

##@ Check

include test/suites.mk

.PHONY: test-s3-suite
test-s3-suite: build $(TOOLS)/versitygw ## versitygw's tests of the S3 protocol against the gateway
	MILLRACE_BINARY=$(CURDIR)/bin/millrace MILLRACE_VERSITYGW=$(TOOLS)/versitygw \
		$(GO) test -tags fullflow -count=1 -timeout 30m ./test/s3clients -run TestFullFlow

.PHONY: test-install
test-install: package ## install, use, upgrade and remove the packages in a clean system, and try the image (docs/installing.md)
	PATH="$(TOOLS):$$PATH" test/install/run.sh

.PHONY: test-posix
test-posix: build $(TOOLS)/versitygw ## fsx and pjdfstest on a writable mount of each kind; needs cargo and libacl1-dev (TEST_FLAGS='-operations 10000')
	cargo install -q --locked --root $(TOOLS)/posix fsx@0.3.2 pjdfstest@0.2.2
	PATH="$(TOOLS)/posix/bin:$$PATH" MILLRACE_BINARY=$(CURDIR)/bin/millrace MILLRACE_VERSITYGW=$(TOOLS)/versitygw \
		$(GO) test -tags posix -count 1 -v -timeout 2h ./test/posix $(TEST_FLAGS)

.PHONY: fuzz
fuzz: ## all fuzz targets, DURATION (10m) for them together (KEEP=1: keep in testdata/fuzz the few finds that the tests reach new statements by)
	$(GO) build -o bin/fuzz ./test/fuzz
	exec bin/fuzz -duration $(DURATION) $(if $(KEEP),-keep) $(PKG)

.PHONY: soak
soak: build $(TOOLS)/versitygw ## everything at once for DURATION (10m): readers, changes, full disks, failures, kills
	$(GO) build -o bin/chaos ./test/chaos
	exec bin/chaos -profile soak -duration $(DURATION) $(if $(SEED),-seed $(SEED))

.PHONY: chaos
chaos: build $(TOOLS)/versitygw ## a cluster of 3 masters and 7 workers to which everything happens for DURATION (10m), under checks (SEED; SECURE=false: without security)
	$(GO) build -o bin/chaos ./test/chaos
	exec bin/chaos -duration $(DURATION) $(if $(SECURE),-secure=$(SECURE)) $(if $(SEED),-seed $(SEED))
	$(if $(and $(filter 0,$(shell id -u)),$(HAVE_PYTHON)),$(MAKE) maintenance,@echo 'NO MAINTENANCE: it needs root and Python')

.PHONY: maintenance
maintenance: build $(TOOLS)/versitygw ## the end of chaos: upgrades and an outage of half the DURATION under PyTorch, then hand-overs and kills of mounts
	$(call program,bin/millrace-next,+next)
	$(GO) build -o bin/chaos ./test/chaos
	exec bin/chaos -profile maintenance -duration $(DURATION) -python $(TORCH_PYTHON) $(if $(SEED),-seed $(SEED))

.PHONY: test-k8s
test-k8s: build $(TOOLS)/versitygw $(TOOLS)/helm/installed $(TOOLS)/kubernetes/installed ## docs/kubernetes.md in a real cluster of one node, with failures and upgrades under a reader; as root
	$(GO) test -c -vet=off -tags k8s -o bin/k8s.test ./test/k8s
	cd test/k8s && MILLRACE_BINARY=$(CURDIR)/bin/millrace PATH="$(CURDIR)/bin:$(TOOLS)/helm/bin:$(TOOLS)/kubernetes/bin:$$PATH" \
		exec ./cluster.sh $(CURDIR)/bin/k8s.test -test.run TestCluster -test.v -test.timeout 45m

.PHONY: scale
scale: build ## a plan of 100,000,000 objects, and loads of 1,000,000 whose leader loses its disk
	$(GO) test ./loadjob -run TestScale -v -timeout 1h -objects 100000000
	MILLRACE_BINARY=$(CURDIR)/bin/millrace $(GO) test ./test/cluster -run TestScale -v -timeout 2h -objects 1000000

.PHONY: lint
lint: lint-go lint-mod lint-proto lint-python lint-console ## check style, modules and generated code

.PHONY: lint-go
lint-go: $(TOOLS)/golangci-lint
	GOGC=400 GOMEMLIMIT=3GiB $(TOOLS)/golangci-lint run $(PKG)

.PHONY: lint-mod
lint-mod:
	$(GO) mod tidy -diff
	$(GO) mod verify

.PHONY: lint-proto
lint-proto: $(TOOLS)/buf $(TOOLS)/protoc-gen-go
	cd api && $(TOOLS)/buf format --diff --exit-code && $(TOOLS)/buf lint
	@out=$$(mktemp -d); trap 'rm -rf "$$out"' EXIT; \
	(cd api && PATH="$(TOOLS):$$PATH" $(TOOLS)/buf generate -o "$$out"); \
	for f in api/*.pb.go; do [ -e "$$out/$${f#api/}" ] || { echo "$$f comes from no .proto file" >&2; exit 1; }; done; \
	for f in "$$out"/*.pb.go; do diff -u "api/$${f##*/}" "$$f" || { echo "generated code is not current: make proto" >&2; exit 1; }; done

.PHONY: lint-python
lint-python: $(PYTHON_ENV)
ifdef HAVE_PYTHON
	cd sdk/python && $(TOOLS)/python/bin/python -m ruff check $(PYTHON_SOURCES) && $(TOOLS)/python/bin/python -m ruff format --check $(PYTHON_SOURCES)
	cd sdk/python && $(TOOLS)/python/bin/python -m mypy
else
	$(no-python)
endif

.PHONY: lint-console
lint-console: $(NODE_TOOLS)
ifdef HAVE_NODE
	cd $(CONSOLE) && npm run --silent lint
else
	$(call no-console,Node.js 26 with npm)
endif

.PHONY: fmt
fmt: $(TOOLS)/golangci-lint $(TOOLS)/buf $(PYTHON_ENV) $(NODE_TOOLS) ## format Go, proto, Python and JavaScript files
	$(if $(HAVE_NODE),cd $(CONSOLE) && npm run --silent fmt)
	$(TOOLS)/golangci-lint fmt
	cd api && $(TOOLS)/buf format -w
	$(if $(HAVE_PYTHON),cd sdk/python && $(TOOLS)/python/bin/python -m ruff check -q --fix $(PYTHON_SOURCES); $(TOOLS)/python/bin/python -m ruff format $(PYTHON_SOURCES))

##@ See

# These are built and then run in make's own child, not by `go run`, so that a
# signal reaches them and they can clean up.

.PHONY: demo
demo: build $(TOOLS)/versitygw ## a distant S3 bucket, mounted, warmed by a load job, read from the cache
	$(GO) build -o bin/demo ./bench/demo
	exec bin/demo

.PHONY: pictures
pictures: build $(NODE_TOOLS) ## the README's drawing and screenshot, and all pages of the console into bin/screenshots
	node $(CONSOLE)/browser/drawing.js >docs/read.svg
	MILLRACE_BINARY=$(CURDIR)/bin/millrace node $(CONSOLE)/browser/screenshots.js docs/console.png bin/screenshots

BENCH := build bin/bench $(TOOLS)/versitygw

.PHONY: bin/bench bench bench-cluster bench-remote bench-training bench-far bench-clouds bench-peers bench-writes bench-copies bench-hadoop bench-native
bin/bench:
	$(GO) build -o $@ ./bench

bench: $(BENCH) ## one host's figures beside the targets (BENCH_FLAGS='-only as-it-comes', '-suite metadata' or -list; bench/README.md)
	exec bin/bench -suite near,as-it-comes,far -json bench/out/report.json $(BENCH_FLAGS)

bench-cluster: $(BENCH) ## reading across hosts, in each layout (BENCH_FLAGS='-only cat -host-delay 250us -host-rate 120MiB')
	exec bin/bench -suite cluster -json bench/out/cluster.json $(BENCH_FLAGS)

bench-remote: $(BENCH) ## data that is cached on other hosts beside a bare mount, without TLS and with it (BENCH_FLAGS='-only 2.8MB')
	exec bin/bench -suite remote -json bench/out/remote.json $(BENCH_FLAGS)

bench-training: $(BENCH) ## a PyTorch loader's accelerator utilization, read_many, and loading safetensors, on four hosts
	PYTHONPATH=sdk/python/src exec bin/bench -suite training -json bench/out/training.json $(BENCH_FLAGS)

bench-far: $(BENCH) ## a distant bucket and empty caches (BENCH_FLAGS='-only cat,tar -runs 1 OLD NEW')
	exec bin/bench -suite far -json bench/out/far.json $(BENCH_FLAGS)

bench-clouds: $(BENCH) $(TOOLS)/fake-gcs-server $(TOOLS)/azurite/installed ## cold reads of distant emulators of Azure and Google Cloud Storage
	exec bin/bench -suite clouds -json bench/out/clouds.json $(BENCH_FLAGS)

bench-peers: $(BENCH) ## cold and warm reads beside JuiceFS, geesefs and rclone, those that are on PATH
	exec bin/bench -suite peers -json bench/out/peers.json $(BENCH_FLAGS)

bench-writes: $(BENCH) $(PYTHON_ENV) ## write=through and write=back (BENCH_FLAGS='-only small -runs 1', '-suite back -scale 0.1')
	PANDAS_PYTHON=$(TOOLS)/python/bin/python exec bin/bench -suite through,back -json bench/out/writes.json $(BENCH_FLAGS)

bench-copies: $(BENCH) $(TOOLS)/minio/installed $(TOOLS)/rclone/installed ## `millrace copy` beside rclone between two distant servers
	PATH="$(TOOLS)/rclone/bin:$$PATH" exec bin/bench -suite copies -json bench/out/copies.json $(BENCH_FLAGS)

bench-hadoop: $(BENCH) ## `hadoop fs` and Spark through WebHDFS beside HDFS and S3A
	exec bin/bench -suite hadoop -json bench/out/hadoop.json $(BENCH_FLAGS)

bench-native: $(BENCH) $(PYTHON_ENV) ## native under-stores with one copy and three (BENCH_FLAGS='-scale 0.1 -runs 1', '-only repair' or '-only inodes')
	PANDAS_PYTHON=$(TOOLS)/python/bin/python exec bin/bench -suite native -json bench/out/native.json $(BENCH_FLAGS)

.PHONY: bench-python
bench-python: build $(TOOLS)/versitygw $(PYTHON_ENV) ## the Python package and boto3 beside local files and the origin, as root (BENCH_FLAGS)
	$(if $(HAVE_PYTHON),$(install-python),$(no-python))
	MILLRACE_BINARY=$(CURDIR)/bin/millrace MILLRACE_VERSITYGW=$(TOOLS)/versitygw PYTHONPATH=bin/python:sdk/python/tests \
		$(TOOLS)/python/bin/python bench/python/bench.py --json bench/out/python.json $(BENCH_FLAGS)
	MILLRACE_BINARY=$(CURDIR)/bin/millrace MILLRACE_VERSITYGW=$(TOOLS)/versitygw \
		$(GO) test ./test/s3clients -run '^$$' -bench Warm -benchtime 1x -count 3

# The packages with benchmarks, and which of those run together.
MICRO := ./block ./blockio ./tier ./cacheworker ./cachemaster/blockmap ./client/internal/route ./fuse ./fuse/internal/pathfs
MICRO_RUN ?= Owners|Ticket|ParseHeader|Read4K|Read1M|OpenRead4K|Hit|Fill|FullReport|Locations|ReadPiece|BenchmarkRead$$

.PHONY: bench-micro
bench-micro: ## the parts by themselves: data plane, cache hit and fill, decoding, placement, block map
	$(GO) test -run '^$$' -bench '$(MICRO_RUN)' -benchmem -count 5 -benchtime 0.2s $(MICRO)

.PHONY: bench-blockmap
bench-blockmap: ## a new master's block map of 100 workers with 1,000,000 blocks each: at most 60 s and 2 GiB
	$(GO) test -run '^$$' -bench ManyWorkers -benchtime 1x -timeout 5m ./cachemaster

.PHONY: bench-policy
bench-policy: bin/bench ## hit ratios of eviction policies on replayed traces, into bench/out/policy.json
	@mkdir -p bench/out
	exec bin/bench policy -json bench/out/policy.json

##@ Rest

.PHONY: tools
tools: $(TOOLS)/golangci-lint $(TOOLS)/buf $(TOOLS)/protoc-gen-go $(TOOLS)/versitygw $(PYTHON_ENV) $(NODE_TOOLS) ## build the pinned tools

.PHONY: clean
clean: ## remove what was built, but not the tools
	rm -rf bin bench/out

.PHONY: distclean
distclean: clean ## remove the tools too
	rm -rf .tools $(CONSOLE)/node_modules

.PHONY: help
help: ## this list
	@sed '/^include test/r test/suites.mk' Makefile | awk -F ':.*## ' '/^##@/ { printf "\n%s\n", substr($$0, 5) } \
		/^[a-z0-9-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }'

# Pinned tools: one module each, so that their dependencies are not ours. A
# tool is built again when its module changes. One at a time, or each would compile what
# they have in common.
tool = flock etc/tools $(GO) build -C etc/tools/$(1) -mod=readonly -ldflags '-s -w' -o $(TOOLS)/ tool

$(TOOLS)/golangci-lint: etc/tools/golangci-lint/go.mod etc/tools/golangci-lint/go.sum
	$(call tool,golangci-lint)
	@touch $@

$(TOOLS)/buf: etc/tools/buf/go.mod etc/tools/buf/go.sum
	$(call tool,buf)
	@touch $@

$(TOOLS)/apidiff: etc/tools/apidiff/go.mod etc/tools/apidiff/go.sum
	$(call tool,apidiff)
	@touch $@

$(TOOLS)/nfpm: etc/tools/nfpm/go.mod etc/tools/nfpm/go.sum
	$(call tool,nfpm)
	@touch $@

$(TOOLS)/versitygw: etc/tools/versitygw/go.mod etc/tools/versitygw/go.sum
	$(call tool,versitygw)
	@touch $@

# Programs that take long to compile come from conda-forge, one at a time.
define conda-install
	flock etc/tools/servers.mk micromamba create -q -y -p $(@D) --override-channels -c conda-forge $(CONDA_PACKAGES)
	@touch $@
endef

include etc/tools/kubernetes.mk etc/tools/servers.mk etc/tools/torch.mk

# What is there already stays, since worktrees may share the folder.
$(TOOLS)/python/installed: sdk/python/requirements-dev.txt .python-version
	[ $@ -nt .python-version ] || $(PYTHON) -m venv --clear "$$(realpath $(TOOLS))/python"
	"$$(realpath $(@D))/bin/python" -m pip install -q --disable-pip-version-check --no-deps --no-compile -r $<
	@touch $@

$(CONSOLE)/node_modules/.package-lock.json: $(CONSOLE)/package-lock.json
	cd $(CONSOLE) && npm ci --ignore-scripts --no-audit --no-fund

# One build makes both generators.
$(TOOLS)/protoc-gen-go: etc/tools/protoc-gen/go.mod etc/tools/protoc-gen/go.sum
	$(call tool,protoc-gen)
	@touch $@

# promtool and prometheus are Debian 12's. Without them, the tests of the dashboard and
# the alerts are skipped, and say so.
tools test-go: $(TOOLS)/promtool
$(TOOLS)/promtool: etc/tools/prometheus/fetch.sh
	$< $(TOOLS) || echo 'NO PROMTOOL: put promtool and prometheus 2.42 or later into .tools by hand' >&2
