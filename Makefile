# `make demo` and `make test` do all their own set-up; so does every target here.
SHELL := /bin/bash
export PATH := $(PATH):$(CURDIR)/build/tools/bin
# Tests start thousands of Python processes: none compiles again what another one has read.
unexport PYTHONDONTWRITEBYTECODE
PYTHON := .venv/bin/python
AS_ROOT := scripts/as-root
AS_OWNER := scripts/as-owner
PYTEST :=
CHECK :=
BENCH :=
PROOF :=

.DEFAULT_GOAL := help
.PHONY: help demo demo-down test lint format unit histories functional releases core integration juju-four faults proof bench docs pack lock clean setup machines

help: ## Say what there is
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "make %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

demo: ## Bring up three units of etcd on this machine and use them as a user would
	@$(AS_ROOT) tests/demo/demo up

demo-down: ## Take the demo away again
	@$(AS_ROOT) tests/demo/demo down

test: ## Lint, unit and functional tests and the core of the integration tests, with their counts
	@$(AS_ROOT) scripts/setup machines
	@$(AS_ROOT) scripts/test

lint: setup ## Check the sources
	@$(AS_OWNER) scripts/lint

format: setup ## Format the sources
	@$(AS_OWNER) $(PYTHON) -m ruff check --quiet --fix --exit-zero .
	@$(AS_OWNER) $(PYTHON) -m ruff format .

unit: setup ## Tests that need nothing but Python (PYTEST="-k word" passes arguments on)
	@$(AS_OWNER) $(PYTHON) scripts/suite.py run unit $(PYTEST)

histories: setup ## Play 100,000 random histories against the planner (CHECK="--show 7" passes arguments on)
	@PYTHONPATH=src:tests $(PYTHON) -m model.check $(CHECK)

functional: machines ## Tests against real etcd and rclone, without Juju
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run functional $(PYTEST)

releases: machines ## The tests against real etcd and of the archive, on a release of every minor from 3.4 to 3.7
	@$(AS_ROOT) $(PYTHON) scripts/releases.py
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run releases $(PYTEST)

core: pack ## What every user of the charm meets, on real machines
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run core $(PYTEST)

integration: pack ## All tests of the packed charm and of minijuju on real machines
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run integration $(PYTEST)

juju-four: pack ## The conformance suite and the charm's first tests where minijuju is Juju 4
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run juju-four $(PYTEST)

faults: pack ## Long tests that hurt machines
	@$(AS_ROOT) $(PYTHON) scripts/releases.py
	@$(AS_ROOT) $(PYTHON) scripts/suite.py run faults $(PYTEST)

proof: pack ## Actions under faults with clients on every member, judged (PROOF="case split-brain", "seed 7")
	@$(AS_ROOT) env PYTHONPATH=src:tests $(PYTHON) -m proof $(PROOF)

ifeq ($(BENCH),list)
bench: setup
	@$(PYTHON) -m benchmarks list
else
bench: pack ## Compare the charm with the same work by hand (BENCH=list, BENCH="restore add-unit")
	@$(AS_ROOT) $(PYTHON) scripts/releases.py
	@$(AS_ROOT) env "PATH=$(CURDIR)/build/bin:$$PATH:$(CURDIR)/build/etcd-3.5" $(PYTHON) -m benchmarks $(BENCH)
endif

docs: setup ## Build the manual in build/docs; warnings and broken links are errors
	@$(AS_OWNER) $(PYTHON) -m mkdocs build --strict --site-dir build/docs

lock: setup ## Pin the Python packages of the charm and of each group (LOCK=--upgrade)
	@PATH="$$PATH:$(CURDIR)/build/tools/bin" $(PYTHON) scripts/lock.py $(LOCK)

pack: machines ## Build the charm
	@$(AS_ROOT) $(PYTHON) scripts/pack.py

clean: demo-down ## Remove what was built here, and the demo
	@[ ! -d build/home ] || $(AS_ROOT) env "MINIJUJU_HOME=$(CURDIR)/build/home" .venv/bin/minijuju down
	@$(AS_ROOT) rm -rf build .venv .pytest_cache .ruff_cache .hypothesis *.charm

setup:
	@$(AS_OWNER) scripts/setup python

machines:
	@$(AS_ROOT) scripts/setup machines
