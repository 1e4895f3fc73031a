# Every target prepares .venv first (deploy/prepare.sh: quick when nothing changed).
# Options for a target's command go into ARGS: make test ARGS="-k router -x"
.DEFAULT_GOAL := help
.PHONY: help up down build test clean lint long suite release-check wheel image manage bench peers site constraints
ARGS ?=
BIN := .venv/bin
# The programs of `make peers`. `make test PEERS=` runs without them.
PEERS := $(CURDIR)/.venv/peers/bin
export PATH := $(PATH)$(if $(PEERS),:$(PEERS))
# Some images set this. Each test process would then compile the tests again.
unexport PYTHONDONTWRITEBYTECODE
# The markers of the tests that `make long` runs and `make test` does not.
LONG := extended or long or alone or failure_detection
PREPARE := @PYTHON='$(PYTHON)' sh deploy/prepare.sh

include tests/suites.mk

help:
	@echo "Grapevine: a sharded cache cluster for Redis and memcached clients."
	@awk -F':.*## ' '/^## / { print "\n" substr($$0, 4) } /^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' Makefile
	@echo
	@echo 'Options go into ARGS: make test ARGS="-k router -x". The end of the Makefile has the rarer targets.'

## Get started

up: ## build, and start three shards with a replica each and a router; Ctrl-C stops them
	$(PREPARE) run
	@$(BIN)/grapevine up $(ARGS)

down: ## stop that cluster from another terminal
	$(PREPARE) run
	@$(BIN)/grapevine down $(ARGS)

# Four workers suit two cores: the cluster tests mostly wait for timeouts. ARGS="-n 0" uses one process.
test: ## build, and run the short tests
	$(PREPARE) test
	@$(BIN)/python -m pytest -n 4 --dist loadfile --no-loadscope-reorder --hypothesis-profile=repeatable -m "not ($(LONG))" $(ARGS)

build: ## build only: .venv, the engine and the grapevine command
	$(PREPARE) run
	@echo "grapevine: ready: $(BIN)/grapevine --help"

clean: ## remove everything that was built, and .venv; data in .cluster stays
	@rm -rf .venv build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis
	@find node/engine \( -name '*.so' -o -name '*.c' \) -delete
	@find . -name __pycache__ -type d -prune -exec rm -rf {} +

## Work on the code

lint: ## run ruff, mypy and cython-lint
	$(PREPARE) lint
	@PATH="$$PWD/$(BIN):$$PATH"; failed=0; \
	for check in "ruff check ." "ruff format --check ." mypy "cython-lint node/engine"; do $$check || failed=1; done; exit $$failed

long: ## run the tests that make test leaves out: the costly and the timed ones
	$(PREPARE) test
	@$(BIN)/python -m pytest -n 4 --dist loadfile --no-loadscope-reorder -m "$(LONG)" $(ARGS)

suite: .suite-$(NAME) ## list the other test suites; NAME=jitter runs one

# It needs root and the tools of every suite that it runs: see docs/internals/testing.md.
release-check: ## run every test that is due before a release (ARGS=--list shows them)
	$(PREPARE) test
	$(if $(filter --list,$(ARGS)),,@sh tests/build_released.sh >/dev/null || echo "grapevine: the tests of upgrades will fail")
	@exec $(BIN)/python -m tests.nightly release $(ARGS)

## Package

wheel: ## build a manylinux wheel in dist/ that installs without a compiler
	$(PREPARE) wheel
	@$(BIN)/python -m deploy.packaging.wheel

image: ## build the container image, with docker, podman or buildah
	@sh deploy/packaging/image.sh $(ARGS)

# The rarer targets, which `make help` leaves out.

# Build, and serve the Amazon ElastiCache API with clusters on this machine.
manage:
	$(PREPARE) manage
	@$(BIN)/grapevine manage $(ARGS)

# Run the benchmarks beside Redis, Valkey and memcached.
bench:
	$(PREPARE) run
	@$(BIN)/grapevine bench $(or $(ARGS),all)

# Install Redis 7.4, Redis 8, Valkey 9, Helm and Kubernetes for the tests that use them (needs micromamba).
peers:
	@sh tests/install_peers.sh

# Build the documentation as a searchable site in build/site.
site:
	@sh deploy/prepare.sh site
	@$(BIN)/python -m deploy.packaging.site && echo "grapevine: build/site/index.html"

# Pin what pyproject.toml requires in constraints.txt (ARGS=--upgrade: the newest versions).
constraints:
	@PYTHON='$(PYTHON)' sh deploy/packaging/constraints.sh $(ARGS)
