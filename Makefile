# Every target prepares .venv first (deploy/prepare.sh: quick when nothing changed).
# Options for a target's command go into ARGS: make test ARGS="-k router -x"
.DEFAULT_GOAL := help
.PHONY: help up manage test long release-check nightly jitter quick peers constraints lowest wheel-check systems arm64 peerversions machines frameworks awsclients sequences console sanitize mutants kubernetes partitions lifecycle operator owner interruptions site image build wheel bench lint clean
ARGS ?=
BIN := .venv/bin
# The programs of `make peers`. `make test PEERS=` runs without them.
PEERS := $(CURDIR)/.venv/peers/bin
export PATH := $(PATH)$(if $(PEERS),:$(PEERS))
# Some images set this. Each test process would then compile the tests again.
unexport PYTHONDONTWRITEBYTECODE
# Everything that exercises the engine and starts no other server.
SANITIZED := tests/node/engine tests/fuzz
# The markers of the tests that `make long` runs and `make test` does not.
LONG := extended or long or alone or failure_detection
PREPARE := @PYTHON='$(PYTHON)' sh deploy/prepare.sh

## Get started

up: ## build, start 3 shards with a replica each and a router here; Ctrl-C stops them
	$(PREPARE) run
	@$(BIN)/grapevine up $(ARGS)

# Four workers suit two cores: the cluster tests mostly wait for timeouts.
test: ## build and run the short tests, in four processes (ARGS="-n 0": in one)
	$(PREPARE) test
	@$(BIN)/python -m pytest -n 4 --dist loadfile --no-loadscope-reorder --hypothesis-profile=repeatable -m "not ($(LONG))" $(ARGS)

manage: ## build, and serve the Amazon ElastiCache API with clusters on this machine
	$(PREPARE) manage
	@$(BIN)/grapevine manage $(ARGS)

bench: ## run the benchmarks beside Redis, Valkey and memcached
	$(PREPARE) run
	@$(BIN)/grapevine bench $(or $(ARGS),all)

build: ## build only: .venv, the engine, the grapevine command
	$(PREPARE) run
	@echo "grapevine: ready: $(BIN)/grapevine --help"

clean: ## remove everything that was built, and .venv; data in .cluster stays
	@rm -rf .venv build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis
	@find node/engine \( -name '*.so' -o -name '*.c' \) -delete
	@find . -name __pycache__ -type d -prune -exec rm -rf {} +

help: ## this list
	@echo "Grapevine: a cache cluster that Redis clients use unmodified."
	@awk -F':.*## ' '/^## / { print "\n" substr($$0, 4) } /^[a-z0-9-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' Makefile
	@echo
	@echo 'Options for the command go into ARGS: make test ARGS="-k router -x"'

## Work on the code

quick: ## build and run only the fast tests
	$(PREPARE) test
	@$(BIN)/python -m pytest -q -n 2 -m "not (slow or oracle or $(LONG))" $(ARGS)

lint: ## ruff (rules and format), mypy (strict), cython-lint
	$(PREPARE) lint
	@PATH="$$PWD/$(BIN):$$PATH"; failed=0; \
	for check in "ruff check ." "ruff format --check ." mypy "cython-lint node/engine"; do $$check || failed=1; done; exit $$failed

long: ## run the tests that make test leaves out: the costly ones, and those that depend on time
	$(PREPARE) test
	@$(BIN)/python -m pytest -n 4 --dist loadfile --no-loadscope-reorder -m "$(LONG)" $(ARGS)

peers: ## install Redis 7.4, Redis 8, Valkey 9, Helm and Kubernetes for the tests that use them (needs micromamba)
	@sh tests/install_peers.sh

constraints: ## pin what pyproject.toml requires in constraints.txt (ARGS=--upgrade: the newest versions)
	@PYTHON='$(PYTHON)' sh deploy/packaging/constraints.sh $(ARGS)

## Package

wheel: ## build a manylinux wheel in dist/ that installs without a compiler
	$(PREPARE) wheel
	@$(BIN)/python -m deploy.packaging.wheel

image: ## build the container image, with docker, podman or buildah
	@sh deploy/packaging/image.sh $(ARGS)

site: ## build the documentation as a searchable site in build/site
	@sh deploy/prepare.sh site
	@$(BIN)/python -m deploy.packaging.site && echo "grapevine: build/site/index.html"

## Check a release

# It needs root and the tools of every target that it runs: see docs/internals/testing.md.
release-check: ## run the core of all tests, and the other parts that are due (ARGS=--list: what is due; ARGS=core)
	$(PREPARE) test
	$(if $(filter --list,$(ARGS)),,@sh tests/build_released.sh >/dev/null || echo "grapevine: the tests of upgrades will fail")
	@exec $(BIN)/python -m tests.nightly release $(ARGS)

# It needs root and what `.ci/install --nightly` installs. The first builds take minutes, so they come before the hour begins.
nightly: ## search for new failures for an hour, with a new seed, jitter and mutants (ARGS="--seed 7 lifecycle": one step)
	$(PREPARE) test
	@sh deploy/sanitize.sh true || echo "grapevine: the steps with sanitizers will fail"
	@sh tests/build_released.sh >/dev/null || echo "grapevine: the lifecycle step will fail"
	@exec $(BIN)/python -m tests.nightly search $(ARGS)

## Search for faults

jitter: ## run the tests while all threads stall at random, to find races (ARGS="tests/cluster": only these)
	$(PREPARE) test
	@mkdir -p build && cc -std=gnu23 -O2 -shared -fPIC -o build/jitter.so tests/support/jitter.c
	@LD_PRELOAD=$(CURDIR)/build/jitter.so $(BIN)/python -m pytest -n 6 --dist loadfile --no-loadscope-reorder -m "not alone" $(ARGS)

sanitize: ## run the engine's tests under the address and undefined-behaviour sanitizers
	$(PREPARE) test
	@sh deploy/sanitize.sh python -m pytest --hypothesis-profile=ci -n 2 --dist loadfile -m "not oracle" $(or $(ARGS),$(SANITIZED))

mutants: ## plant small bugs in guards and decision cores, and list those that no test notices
	$(PREPARE) test
	@$(BIN)/python -m tests.mutants $(ARGS)

# It needs util-linux, iproute2 and iptables, and root or user namespaces. ARGS="--minutes 60" runs longer.
lifecycle: ## take every kind of data through every event, from an upgrade of the last release on
	$(PREPARE) run
	@released="$$(sh tests/build_released.sh)" && $(BIN)/grapevine chaos lifecycle $${released:+--released "$$released"} $(ARGS)

# It needs what lifecycle needs. ARGS goes to grapevine chaos lifecycle.
owner: ## run an owner's scripts on a node or a drop-in and on redis-server for ten minutes, and compare them
	$(PREPARE) run
	@$(BIN)/grapevine chaos lifecycle --owner --minutes 10 --shrink-minutes 2 $(ARGS)

operator: ## run random sequences of an operator's commands for ten minutes, and check what each promises
	$(PREPARE) run
	@$(BIN)/grapevine chaos lifecycle --operator --minutes 10 --shrink-minutes 2 $(ARGS)

# It needs what lifecycle needs, and takes hours. ARGS goes to grapevine chaos lifecycle.
interruptions: ## interrupt every operation at every step with every fault, on real processes
	$(PREPARE) test
	@$(BIN)/python -m pytest -o faulthandler_timeout=3600 tests/cluster/walk_enable_cluster.py
	@$(BIN)/grapevine chaos lifecycle --walk --shrink-minutes 0 $(ARGS)

# GRAPEVINE_RUNS=5 repeats each cut. It needs root, iproute2 and iptables.
partitions: ## cut the network between real processes in namespaces, and time the outages
	$(PREPARE) test
	@$(BIN)/python -m pytest -m partitions $(or $(ARGS),tests/partitions)

sequences: ## run random sequences of ElastiCache API calls, against the decision core and real groups
	$(PREPARE) test
	@$(BIN)/python -m pytest -o faulthandler_timeout=3600 tests/manage/sequences/long_runs.py $(ARGS)

## Test with other software

frameworks: ## run Celery, BullMQ, Jedis and others against Grapevine, some also in cuts (ARGS=hiccups); installs them below .frameworks
	$(PREPARE) test
	@$(BIN)/python -m tests.frameworks $(ARGS)

# It needs root, iproute2 and util-linux, because the tools run in a network namespace.
awsclients: ## run Terraform, the aws CLI and the Java and Go SDKs against grapevine manage
	$(PREPARE) test
	@$(BIN)/python -m pytest -m aws_clients -o faulthandler_timeout=3600 $(or $(ARGS),tests/manage/clients)

console: ## test the console in Debian's Chromium (chromium, chromium-driver), and take its pictures in build/console
	@sh deploy/prepare.sh test browser
	@$(BIN)/python -m pytest -m "browser or not browser" $(or $(ARGS),tests/console)

# It needs root, systemd, iproute2, util-linux and redis-cli. The Compose file's test needs docker-compose, but no Docker engine.
machines: ## run the recipes of docs/operate word for word, in namespaces; INIT=stand-in needs no cgroups
	$(PREPARE) test wheel
	@sh tests/build_released.sh >/dev/null
	@$(BIN)/python -m pytest -s -m machines -o faulthandler_timeout=3600 $(or $(ARGS),tests/machines)

# GRAPEVINE_KUBECONFIG=FILE names the cluster, GRAPEVINE_IMAGE=NAME:TAG the image as it finds it. Without them three nodes are
# made here, as root, from the programs that tests/kubernetes/local_cluster.py names, and run the image of deploy/Containerfile.
kubernetes: ## test the manifests on a real Kubernetes (yours, or a local one), with faults under load
	$(PREPARE) test
	@released="$$(sh tests/build_released.sh --sources)" && GRAPEVINE_RELEASED="$$released" \
		$(BIN)/python -m pytest -m "kubernetes or not kubernetes" -o faulthandler_timeout=3600 $(or $(ARGS),tests/kubernetes tests/manage/test_pod_platform.py)

# It needs root, debootstrap, slirp4netns and micromamba, and tests what is committed.
systems: ## run the README word for word, as an ordinary user on a bare Debian 12 and 13 (ARGS="-k debian-13": one)
	$(PREPARE) test
	@$(BIN)/python -m pytest -s -m systems -o faulthandler_timeout=3600 tests/systems/test_readme.py $(ARGS)

# It needs root, debootstrap, micromamba, qemu-user-static, gcc-aarch64-linux-gnu and libc6-dev-arm64-cross.
arm64: ## cross-compile for arm64, and compare its replies under qemu with this machine's
	$(PREPARE) test
	@$(BIN)/python -m pytest -m systems -o faulthandler_timeout=3600 tests/systems/test_arm64.py $(ARGS)

peerversions: ## run the tests that use redis-server with Redis 7.2, 8.8, Valkey and none (needs micromamba)
	$(PREPARE) test
	@$(BIN)/python -m tests.peer_versions $(ARGS)

wheel-check: ## build the wheel, install it without a compiler, and run a cluster and a drop-in from it
	$(PREPARE) wheel
	@$(BIN)/python -m tests.wheel_check

lowest: ## run a node and a cluster with the lowest declared version of each dependency
	$(PREPARE) test
	@$(BIN)/python -m tests.lowest_versions $(ARGS)
