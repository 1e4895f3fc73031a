# The test suites beside `make test` and `make long`. The Makefile includes this file.
# `make suite` lists them, and `make suite NAME=jitter` runs the rule .suite-jitter.
.PHONY: frameworks machines kubernetes systems arm64 sanitize
# Only the command line names a suite: some systems have a NAME in the environment.
NAME :=
# Everything that exercises the engine and starts no other server.
SANITIZED := tests/node/engine tests/fuzz

.suite-:
	@echo 'Run one with: make suite NAME=jitter ARGS="tests/cluster". tests/suites.mk says what each needs.'
	@awk -F':.*## ' '/^## / { print "\n" substr($$0, 4) } \
		/^[a-z0-9.-]+:.*## / { if (!sub(/^\.suite-/, "", $$1)) $$1 = "make " $$1; printf "  %-16s %s\n", $$1, $$2 }' tests/suites.mk

.suite-%:
	@echo "grapevine: there is no suite '$*': 'make suite' lists them, and how to run each" >&2; exit 1

## Search for faults

.suite-quick: ## run only the fast tests
	$(PREPARE) test
	@$(BIN)/python -m pytest -q -n 2 -m "not (slow or oracle or $(LONG))" $(ARGS)

.suite-jitter: ## run the tests while all threads stall at random, to find races (ARGS="tests/cluster": only these)
	$(PREPARE) test
	@mkdir -p build && cc -std=gnu23 -O2 -shared -fPIC -o build/jitter.so tests/support/jitter.c
	@LD_PRELOAD=$(CURDIR)/build/jitter.so $(BIN)/python -m pytest -n 6 --dist loadfile --no-loadscope-reorder -m "not alone" $(ARGS)

.suite-mutants: ## plant small bugs in guards and decision cores, and list those that no test notices
	$(PREPARE) test
	@$(BIN)/python -m tests.mutants $(ARGS)

# It needs root and what `.ci/install --nightly` installs. The first builds take minutes, so they come before the hour begins.
.suite-nightly: ## search for new failures for an hour, with a new seed, jitter and mutants (ARGS="--seed 7 lifecycle": one step)
	$(PREPARE) test
	@sh deploy/sanitize.sh true || echo "grapevine: the steps with sanitizers will fail"
	@sh tests/build_released.sh >/dev/null || echo "grapevine: the lifecycle step will fail"
	@exec $(BIN)/python -m tests.nightly search $(ARGS)

# It needs util-linux, iproute2 and iptables, and root or user namespaces. ARGS="--minutes 60" runs longer.
.suite-lifecycle: ## take every kind of data through every event, from an upgrade of the last release on
	$(PREPARE) run
	@released="$$(sh tests/build_released.sh)" && $(BIN)/grapevine chaos lifecycle $${released:+--released "$$released"} $(ARGS)

# It needs what lifecycle needs. ARGS goes to grapevine chaos lifecycle.
.suite-owner: ## run an owner's scripts on a node or a drop-in and on redis-server for ten minutes, and compare them
	$(PREPARE) run
	@$(BIN)/grapevine chaos lifecycle --owner --minutes 10 --shrink-minutes 2 $(ARGS)

.suite-operator: ## run random sequences of an operator's commands for ten minutes, and check what each promises
	$(PREPARE) run
	@$(BIN)/grapevine chaos lifecycle --operator --minutes 10 --shrink-minutes 2 $(ARGS)

# It needs what lifecycle needs, and takes hours. ARGS goes to grapevine chaos lifecycle.
.suite-interruptions: ## interrupt every operation at every step with every fault, on real processes
	$(PREPARE) test
	@$(BIN)/python -m pytest -o faulthandler_timeout=3600 tests/cluster/walk_enable_cluster.py
	@$(BIN)/grapevine chaos lifecycle --walk --shrink-minutes 0 $(ARGS)

# GRAPEVINE_RUNS=5 repeats each partition. It needs root, iproute2 and iptables.
.suite-partitions: ## partition the network between real processes in namespaces, and time the outages
	$(PREPARE) test
	@$(BIN)/python -m pytest -m partitions $(or $(ARGS),tests/partitions)

.suite-sequences: ## run random sequences of ElastiCache API calls, against the decision core and real groups
	$(PREPARE) test
	@$(BIN)/python -m pytest -o faulthandler_timeout=3600 tests/manage/sequences/long_runs.py $(ARGS)

## Test with other software

# It needs root, iproute2 and util-linux, because the tools run in a network namespace.
.suite-awsclients: ## run Terraform, the aws CLI and the Java and Go SDKs against grapevine manage
	$(PREPARE) test
	@$(BIN)/python -m pytest -m aws_clients -o faulthandler_timeout=3600 $(or $(ARGS),tests/manage/clients)

.suite-console: ## test the console in Debian's Chromium (chromium, chromium-driver), and take its pictures in build/console
	@sh deploy/prepare.sh test browser
	@$(BIN)/python -m pytest -m "browser or not browser" $(or $(ARGS),tests/console)

.suite-peerversions: ## run the tests that use redis-server with Redis 7.2, 8.8, Valkey and none (needs micromamba)
	$(PREPARE) test
	@$(BIN)/python -m tests.peer_versions $(ARGS)

.suite-wheel-check: ## build the wheel, install it without a compiler, and run a cluster and a drop-in from it
	$(PREPARE) wheel
	@$(BIN)/python -m tests.wheel_check

.suite-lowest: ## run a node and a cluster with the lowest declared version of each dependency
	$(PREPARE) test
	@$(BIN)/python -m tests.lowest_versions $(ARGS)

# Users' scripts may call these, because the manual gives them as targets.
## Targets of their own

frameworks: ## run Celery, BullMQ, Jedis and others against Grapevine, installed below .frameworks (ARGS=hiccups: in network partitions)
	$(PREPARE) test
	@$(BIN)/python -m tests.frameworks $(ARGS)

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
systems: ## run install.md and the README word for word, as an ordinary user on a bare Debian 12 and 13 (ARGS="-k debian-13": one)
	$(PREPARE) test
	@$(BIN)/python -m pytest -s -m systems -o faulthandler_timeout=3600 tests/systems/test_readme.py $(ARGS)

# It needs root, debootstrap, micromamba, qemu-user-static, gcc-aarch64-linux-gnu and libc6-dev-arm64-cross.
arm64: ## cross-compile for arm64, and compare its replies under qemu with this machine's
	$(PREPARE) test
	@$(BIN)/python -m pytest -m systems -o faulthandler_timeout=3600 tests/systems/test_arm64.py $(ARGS)

sanitize: ## run the engine's tests under the address and undefined-behaviour sanitizers
	$(PREPARE) test
	@sh deploy/sanitize.sh python -m pytest --hypothesis-profile=ci -n 2 --dist loadfile -m "not oracle" $(or $(ARGS),$(SANITIZED))
