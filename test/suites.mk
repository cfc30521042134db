# The suites; docs/testing.md says what each is for. SUITE selects how the targets
# test-go, test-python and test-console run: as gate, full, races or stress.
SUITE ?= gate

# Further flags of go test, and the bound on each package's time. It is there to end a hang: a
# shared machine may be four times slower in one hour than in another.
TEST_FLAGS ?=
TEST_TIMEOUT ?= $(if $(filter gate,$(SUITE)),45m,2h)

# How many packages run at a time, and how many tests of each. Tests often wait. With more, a
# process may wait for a processor for longer than its peers' timeouts.
PACKAGE_JOBS := $(shell echo $$(($$(nproc) + 1)))
TEST_JOBS := $(shell echo $$((2 * $$(nproc))))

TEST_WRAPPERS := -toolexec $(CURDIR)/test/link.sh -exec $(CURDIR)/test/exec.sh

# What `make stress` compares the working tree with, and how often it repeats.
BASE ?= $(shell git merge-base HEAD '@{upstream}' 2>/dev/null || echo HEAD)
COUNT ?= 20

FULL_SEED := $(or $(SEED),$(shell echo $$((RANDOM * 32768 + RANDOM + 1))))
TEST_SEED := $(if $(filter gate,$(SUITE)),$(or $(SEED),1),$(FULL_SEED))

# RACE=1 builds the tests and the program with the race detector, which needs a C compiler.
RACE ?= $(if $(filter races stress,$(SUITE)),1)
PROGRAM := $(if $(RACE),bin/race/millrace,bin/millrace)

every-package = $(patsubst millrace/%,./%,$(shell $(GO) list ./...))

# The slowest packages start first, so that none of them runs on its own at the end.
ALL_PACKAGES := $(filter ./...,$(PKG))
PACKAGES := $(if $(ALL_PACKAGES),./test/cluster ./test/e2e ./test/hadoop ./test/upgrade ./cachemaster ./cmd/... ./tier ./cacheworker ./fuse ./ufs/... ./test/...) $(PKG)

gate.target := test
gate.go = $(PACKAGES) -- -short -count=1
full.target := test-full
full.go = $(PACKAGES) -- -count=1 -shuffle=$(TEST_SEED)
races.target := test-go SUITE=races
races.go = $(PACKAGES) -- -short -count=1 -shuffle=$(TEST_SEED) $(if $(RACE_TESTS),-run '^($(RACE_TESTS))\b')
stress.target := stress
stress.go = $(if $(ALL_PACKAGES),-changed $(BASE),$(PKG)) -- -count=$(COUNT) -shuffle=$(TEST_SEED)

# $(call in-suite,TARGET) is the environment of tests, which TARGET repeats. Under stress,
# rapid draws a seed for each repetition by itself, and prints it.
in-suite = MILLRACE_REPEAT='make $(1) SEED=$(TEST_SEED) RACE=$(RACE)' MILLRACE_SEED=$(TEST_SEED) \
	RAPID_NOFAILFILE=true $(if $(filter stress,$(SUITE)),,RAPID_SEED=$(TEST_SEED)) \
	MILLRACE_BINARY=$(CURDIR)/$(PROGRAM) MILLRACE_VERSITYGW=$(TOOLS)/versitygw $(if $(RACE),test/races.sh)

# These run one test at a time, which mostly waits, so they run beside Go's.
scripts := test-console test-python

.PHONY: test test-go-unbuffered
test: $(PROGRAM) $(TOOLS)/versitygw $(PYTHON_ENV) ## the gate: every way in, with fixed seeds (PKG=./tier/... TEST_FLAGS='-run X' for some of Go's alone)
	$(MAKE) --jobs 3 --keep-going --output-sync test-go-unbuffered $(if $(ALL_PACKAGES),$(scripts)) SEED=$(TEST_SEED)
test-go-unbuffered:
	$(MAKE) --output-sync=none test-go

.PHONY: test-full
test-full: ## all tests at their full size, shuffled, with a fresh seed; the quick ones again under the race detector (SEED, PKG, TEST_FLAGS; RACE=1: all under it)
ifeq ($(ALL_PACKAGES)$(RACE),./...)
	status=0; \
	$(MAKE) --keep-going test-api test-races-packages SEED=$(FULL_SEED) || status=1; \
	$(MAKE) --keep-going --jobs 2 --output-sync=recurse test-full-scripts test-races-program SEED=$(FULL_SEED) || status=1; \
	$(MAKE) test-go SUITE=full SEED=$(FULL_SEED) && exit $$status
else
	$(MAKE) --keep-going $(if $(ALL_PACKAGES),test-api) test SUITE=full SEED=$(FULL_SEED)
endif

# The parts of the full suite. The last has every package that no other one names.
part.cluster := ./test/cluster ./test/simulation ./test/setup
part.host := ./test/e2e ./test/observe ./test/csi ./test/localgw ./test/console ./test/k8s
part.clients := ./test/hadoop ./test/s3clients ./test/python
part.upgrade := ./test/upgrade
part.packages = $(filter-out $(part.cluster) $(part.host) $(part.clients) $(part.upgrade),$(every-package))
GO_PARTS := $(addprefix test-full-,cluster host clients upgrade packages)

.PHONY: $(GO_PARTS) test-full-scripts
$(GO_PARTS): test-full-%:
	$(MAKE) test-go SUITE=full PKG='$(part.$*)'
test-full-scripts: ## one part of test-full; the others end in -cluster, -host, -clients, -upgrade, -packages and -races
	$(MAKE) --jobs 2 --keep-going --output-sync $(scripts) SUITE=full SEED=$(FULL_SEED)

# The detector makes a cluster of processes five times slower. So of the tests that start the
# program, the seed selects one in RACE_SHARE.
RACE_SHARE ?= 8
program-tests := ./test/cluster ./test/e2e ./test/hadoop ./test/s3clients ./test/observe ./test/csi ./test/localgw ./test/setup
race-sample = $(shell grep -ohP '^func \KTest(?!Main\b)\w+' $(addsuffix /*_test.go,$(program-tests)) | \
	awk '(NR + $(FULL_SEED)) % $(RACE_SHARE) == 0' | paste -sd'|')

.PHONY: test-full-races test-races-packages test-races-program
test-full-races: test-races-packages test-races-program
test-races-packages:
	$(MAKE) test-go SUITE=races PKG='./test/simulation $(filter-out ./test/% ./bench/%,$(every-package))'
test-races-program:
	$(MAKE) test-go SUITE=races SEED=$(FULL_SEED) PACKAGE_JOBS=$$(nproc) TEST_JOBS=$$(nproc) PKG='$(program-tests)' RACE_TESTS='$(race-sample)'

.PHONY: test-api
test-api: $(TOOLS)/apidiff ## no exported name of the latest release is gone or has changed
	PATH="$(TOOLS):$$PATH" test/apidiff.sh

# $(call changed,FILES) is those of the files that differ from BASE.
changed = $(and $(ALL_PACKAGES),$(shell git diff --name-only --diff-filter=d $(BASE) -- $(1); git ls-files --others --exclude-standard -- $(1)))
CHANGED_PYTHON = $(notdir $(call changed,'sdk/python/tests*/test_*.py'))

.PHONY: stress
stress: ## the tests that were added or edited since BASE, or those of PKG, 20 times with fresh seeds beside a busy process
	while kill -0 $$$$ 2>/dev/null; do :; done & \
	$(MAKE) test-go SUITE=stress; \
	for _ in $$(seq $(COUNT)); do \
		$(if $(CHANGED_PYTHON),$(MAKE) test-python SUITE=stress PYTEST_FLAGS="-k '$(subst .py ,.py or ,$(CHANGED_PYTHON))'",:); \
		$(if $(call changed,$(CONSOLE)/browser/console.test.js),$(MAKE) test-console SUITE=stress,:); \
	done

.PHONY: bin/millrace bin/race/millrace
bin/millrace: build
bin/race/millrace:
	CGO_ENABLED=1 $(GO) build -race -ldflags '-X main.version=$(VERSION)' -o $@ ./cmd/millrace

# The linter runs vet.
.PHONY: test-go
test-go: $(PROGRAM) bin/millrace $(TOOLS)/versitygw $(PYTHON_ENV)
	$(GO) build -o bin/testsum ./internal/testsum
	GOGC=400 $(if $(RACE),CGO_ENABLED=1) MILLRACE_PYTHON=$(if $(HAVE_PYTHON),$(TOOLS)/python/bin/python) $(call in-suite,$($(SUITE).target)) \
		bin/testsum -plain $(CURDIR)/bin/millrace $($(SUITE).go) $(if $(RACE),-race) -vet=off $(TEST_WRAPPERS) -p $(PACKAGE_JOBS) -parallel $(TEST_JOBS) -timeout $(TEST_TIMEOUT) $(TEST_FLAGS)

# $(call pytest,INTERPRETER,ARGUMENTS). Status 5 says that PYTEST_FLAGS selects nothing there.
pytest = PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 PYTHONPATH=$(CURDIR)/bin/python:$(CURDIR)/sdk/python/tests $(call in-suite,test-python SUITE=$(SUITE)) \
	test/exec.sh $(1) -m pytest -p testmode --durations 5 $(PYTEST_FLAGS) $(2) $(if $(PYTEST_FLAGS),|| [ $$? = 5 ])

.PHONY: test-python bin/python test-python-core test-python-torch
test-python: test-python-core test-python-torch ## run the tests of the Python package (PYTEST_FLAGS='-k X' to narrow)

ifdef HAVE_PYTHON
bin/python: $(PYTHON_ENV)
	$(install-python)

test-python-core: $(PROGRAM) $(TOOLS)/versitygw bin/python
	$(call pytest,$(TOOLS)/python/bin/python,-p pytest_timeout -c sdk/python/pyproject.toml sdk/python/tests)

test-python-torch: $(PROGRAM) bin/python
	$(call pytest,$(TORCH_PYTHON),-p no:cacheprovider -c /dev/null --rootdir sdk/python $(if $(filter gate,$(SUITE)),--ignore sdk/python/tests_torch/full) sdk/python/tests_torch)
else
test-python-core:
	$(no-python)
endif

.PHONY: test-console
test-console: $(PROGRAM) $(NODE_TOOLS) ## use the console in headless Chromium (SHOTS=DIR keeps screenshots of its states)
ifdef HAVE_BROWSER
	$(call in-suite,test-console) test/exec.sh node --test --test-reporter=spec $(CONSOLE)/browser/console.test.js | tee bin/console.log \
		|| { echo 'REPEAT make test-console RACE=$(RACE)'; exit 1; }
	@grep -q ' skipped 0$$' bin/console.log || { echo 'no test of the console may be skipped' >&2; exit 1; }
else
	$(call no-console,Node.js 26 with npm and $(CHROMIUM))
endif
