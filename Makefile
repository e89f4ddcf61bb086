# Every target installs what it needs. docs/contributing/testing.md says which suite to run.
SHELL := /bin/bash
export PATH := $(PATH):$(CURDIR)/build/tools/bin
# Tests start thousands of Python processes, so let them share compiled bytecode.
unexport PYTHONDONTWRITEBYTECODE
PYTHON := .venv/bin/python
AS_ROOT := scripts/as-root
AS_OWNER := scripts/as-owner
# Tests run as root only if that lets them start machines.
AS_TESTER = $(if $(shell scripts/check-machines),$(AS_OWNER),$(AS_ROOT))
PYTEST :=
CHECK :=
BACKUP_CHECK :=
MUTANTS :=
BENCH :=
# Only the benchmark `upgrade` needs other etcd releases, which take long to build.
BENCH_NEEDS_RELEASES = $(filter upgrade,$(or $(filter-out --%,$(BENCH)),upgrade))
PROOF :=
NAME :=
ALLOW_OUTDATED :=
VERSION :=

.DEFAULT_GOAL := help
.PHONY: help demo demo-down quick test test-all lint static format unit charm-python coverage histories mutants functional clouds releases etcd-tests core core-awkward core-package core-26-04 dist-check integration juju-four juju-tests faults proof bench docs pack dist lock etcd-version clean setup setup-tests check-machines machines

##@ Get started

help: ## List the targets
	@awk -F ':.*## ' '/^##@ / {printf "%s%s\n", headings++ ? "\n" : "", substr($$0, 5)} \
		/^[a-z0-9-]+:.*## / {printf "  make %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

demo: check-machines ## Deploy three units of etcd on this machine and show how to use them
	@$(AS_ROOT) demo/demo up

demo-down: ## Remove the demo
	@$(if $(wildcard build/demo),$(AS_ROOT)) demo/demo down

##@ Check a change

quick: setup ## Run ruff and the fast unit tests (about a minute)
	@$(AS_OWNER) $(PYTHON) -m ruff check --quiet .
	@$(AS_OWNER) $(PYTHON) -m ruff format --quiet --check .
	@$(AS_OWNER) $(PYTHON) scripts/suite.py run quick $(PYTEST)

test: setup-tests ## Run the checks that every change must pass (8 to 18 minutes)
	@$(AS_TESTER) scripts/test

lint: setup ## Run the linters and the type checker, and build the manual
	@$(AS_OWNER) scripts/lint

static: setup ## Run only the type checker
	@PATH="$(CURDIR)/.venv/bin:$$PATH" $(AS_OWNER) pyright

format: setup ## Format the code
	@$(AS_OWNER) $(PYTHON) -m ruff check --quiet --fix --exit-zero .
	@$(AS_OWNER) $(PYTHON) -m ruff format .

docs: setup ## Build the manual in build/docs; warnings and broken links are errors
	@$(AS_OWNER) $(PYTHON) -m mkdocs build --strict --site-dir build/docs

##@ Test suites without Juju

unit: setup ## Run all unit tests (PYTEST="-k word" passes arguments to pytest)
	@$(AS_OWNER) $(PYTHON) scripts/suite.py run unit $(PYTEST)

charm-python: setup ## Run the fast unit tests on Python 3.12, which runs the charm on Ubuntu 24.04
	@$(AS_OWNER) scripts/setup charm-python
	@$(AS_OWNER) $(PYTHON) scripts/suite.py run charm-python $(PYTEST)

coverage: setup ## Run the unit tests and print the branch coverage of src/
	@$(AS_OWNER) $(PYTHON) scripts/suite.py run coverage $(PYTEST)

histories: setup ## Run 100,000 random histories each of membership and of backups
	$(if $(BACKUP_CHECK),,@PYTHONPATH=src:tests:scripts $(PYTHON) -m simulation.membership.check $(CHECK))
	$(if $(CHECK),,@PYTHONPATH=src:tests:scripts $(PYTHON) -m simulation.backups $(BACKUP_CHECK))

mutants: setup ## Count the changes to the backup policies that `make test` notices
	@PYTHONPATH=src:tests $(PYTHON) -m mutation $(MUTANTS)

functional: setup-tests ## Run all tests against real etcd and rclone, without Juju
	@$(AS_TESTER) $(PYTHON) scripts/suite.py run functional $(PYTEST)

clouds: machines ## Back up to local emulators of AWS, Azure and Google Cloud (needs npm)
	@$(AS_ROOT) $(PYTHON) scripts/cloud_emulators.py
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run clouds $(PYTEST)

releases: machines ## Run the etcd and archive tests on each minor release from 3.4 to 3.7
	@$(AS_ROOT) $(PYTHON) scripts/releases.py
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run releases $(PYTEST)

etcd-tests: machines ## Run etcd's own end-to-end tests against each bundled release
	@$(AS_ROOT) $(PYTHON) scripts/etcd_tests.py
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run etcd-tests $(PYTEST)

##@ Test suites on real machines

core: pack ## Run the tests on real machines that are part of make test
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run core $(PYTEST)

core-awkward: pack ## Run the core tests with the late and missing hooks of a slow Juju (SEED=7)
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run core-awkward $(PYTEST)

core-package: pack ## Run the everyday operations on real machines with etcd-source=package
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run core-package $(PYTEST)

core-26-04: pack ## Run the core tests on machines like Ubuntu 26.04, and the move from 24.04
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run core-26-04 $(PYTEST)

integration: pack ## Run all tests of the packed charm and of minijuju on real machines
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run integration $(PYTEST)

juju-four: pack ## Run the conformance, cluster and membership tests with minijuju acting as Juju 4
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run juju-four $(PYTEST)

faults: pack ## Run the long tests that kill hooks, machines and disks
	@$(AS_ROOT) $(PYTHON) scripts/releases.py
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run faults $(PYTEST)

proof: pack ## Check what clients see while actions run under faults (PROOF=list names the cases)
	@$(AS_ROOT) env PYTHONPATH=src:tests:scripts $(PYTHON) -m integration.consistency $(PROOF)

dist-check: machines ## Run make dist in a fresh clone, deploy its charm, and publish it to a stand-in
	@$(AS_ROOT) scripts/setup charm-python
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run dist-check $(PYTEST)

test-all: machines ## Run every test suite, or continue a run that was stopped (hours)
	@$(AS_ROOT) $(PYTHON) scripts/all_suites.py

juju-tests: setup ## Run the tests that a real Juju can run on your current controller, or continue
	@$(AS_OWNER) $(PYTHON) scripts/releases.py bundled
	@$(AS_OWNER) $(PYTHON) scripts/juju_tests.py

ifneq ($(filter list page,$(BENCH)),)
bench: setup
	@$(PYTHON) -m benchmarks $(BENCH)
else
bench: pack ## Compare the charm with the same work by hand (BENCH=list, BENCH="restore add-unit")
	$(if $(BENCH_NEEDS_RELEASES),@$(AS_ROOT) $(PYTHON) scripts/releases.py)
	@$(AS_ROOT) env "PATH=$(CURDIR)/build/bin:$$PATH:$(CURDIR)/.venv/bin:$(CURDIR)/build/etcd-bundled" $(PYTHON) -m benchmarks $(BENCH)
endif

##@ Build and release

pack: machines ## Build the charm for minijuju's machines
	@$(AS_ROOT) $(PYTHON) scripts/pack.py

dist: machines ## Write the files for Charmhub to dist/ (NAME=the charm's name there)
	@$(AS_ROOT) $(PYTHON) scripts/dist.py "$(NAME)" $(if $(filter yes,$(ALLOW_OUTDATED)),--allow-outdated)

lock: setup ## Pin the Python packages in uv.lock (LOCK=--upgrade takes the newest versions)
	@$(AS_OWNER) uv lock $(LOCK)

etcd-version: setup ## Pin another etcd release for the charm and the tests (VERSION=3.6.19)
	@$(AS_OWNER) $(PYTHON) scripts/releases.py pin "$(VERSION)"
	@$(AS_OWNER) $(PYTHON) scripts/etcd_tests.py pin
	@$(AS_OWNER) $(PYTHON) scripts/generate_proto.py
	@echo "Pinned etcd $(VERSION) and its tests. Check the new build with: make etcd-tests"

clean: demo-down ## Remove the demo and everything that was built in this folder
	@[ ! -d build/home ] || $(AS_ROOT) env "MINIJUJU_HOME=$(CURDIR)/build/home" .venv/bin/minijuju down
	@$(AS_OWNER) rm -rf build dist .venv .tox .pytest_cache .ruff_cache .hypothesis *.charm

# The other targets need these, and `make help` does not list them.

setup:
	@$(AS_OWNER) scripts/setup python

setup-tests: $(if $(filter 1,$(COMPLETE)),check-machines)
	@$(AS_TESTER) scripts/setup tests

check-machines:
	@scripts/check-machines --require

machines: check-machines
	@$(AS_ROOT) scripts/setup machines
