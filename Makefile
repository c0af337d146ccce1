# Each recipe line is something that a person could type. `make demo` and `make test` set up what they need.
# The distribution's Python, if it is new enough: one built without profile-guided optimisation takes a third longer.
PYTHON ?= $(shell /usr/bin/python3 -c 'import tomllib' 2>/dev/null && echo /usr/bin/python3 || echo python3)
VENV := .venv
BIN := $(VENV)/bin
INSTALL := tests/tools/apt_install.sh
UNPACK := tests/tools/unpack_peer.sh .peers
export PATH := $(PATH):$(CURDIR)/.peers/usr/sbin:$(CURDIR)/.peers/usr/bin
export PYTHONDONTWRITEBYTECODE =

.PHONY: help demo test quick quick-tests fmt check unit programs pure images sites haproxy-versions haproxy-all peers podman soak accept-lb accept-containers accept-page bench bench-dense bench-guard bench-accept bench-lb fuzz papers package lock clean

help:  ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*##/\t/' | expand -t 14

demo: $(VENV)/ready .peers/ready  ## watch HAProxy follow a real gossip cluster (90 s at most)
	$(BIN)/gossip-lb demo

PACKAGE := $(if $(shell command -v micromamba),package)

QUICK := tests/unit/wire tests/unit/swim tests/unit/serf tests/unit/lb/policy tests/unit/lb/render tests/unit/lb/sync

# Most tests wait, so several kinds share the cores. Sites under load come afterwards: their tests count what a site loses
# while it changes, and need a machine that has time left.
FIRST := programs pure haproxy-versions images $(PACKAGE)
test: FIRST += check
test unit:
	$(MAKE) --no-print-directory --jobs --keep-going --output-sync $(FIRST)
	$(MAKE) --no-print-directory sites

test:  ## everything that must hold before a commit lands
unit:  ## the same without `check`

quick: $(VENV)/ready  ## lint, types, and the tests that need no root, network or containers (about a minute)
	$(MAKE) --no-print-directory --jobs --keep-going --output-sync check quick-tests

quick-tests: $(VENV)/ready
	HYPOTHESIS_PROFILE=quick $(BIN)/python -m pytest -q -n 2 -m 'not haproxy and not serf and not rounds' $(QUICK)

fmt: $(VENV)/ready  ## format the code and sort the imports
	$(BIN)/ruff check -q --select I --fix .
	$(BIN)/ruff format -q .

check: $(VENV)/ready  ## style, types, layers
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/lint-imports
	nice $(BIN)/mypy
	$(BIN)/python tests/tools/check_sizes.py

# Covered to the last branch by their own tests, which therefore run under coverage, and only there.
PURE := gossip/wire gossip/swim gossip/serf lb/policy lb/haproxy/render
OWN := $(subst haproxy/,,$(subst gossip/,,$(PURE:%=--ignore tests/unit/%)))

SITES := tests/e2e/availability tests/e2e/containers tests/e2e/deploys
BY_FILE := $(BIN)/python -m pytest -q --dist loadfile --no-loadscope-reorder

pure: $(VENV)/ready peers  ## the tests of the pure parts, which must cover them
	$(BIN)/python tests/tools/own_coverage.py $(PURE)

programs: $(VENV)/compiled peers  ## the tests of all else, without sites
	$(BY_FILE) -n 6 tests $(SITES:%=--ignore %) $(OWN)

# Without this step, each of the six workers would compile the same modules, which takes longer than importing them.
$(VENV)/compiled: $(VENV)/ready
	$(BIN)/python -m pytest -q --collect-only tests >/dev/null || true # the test run reports any error
	@touch $@

sites: $(VENV)/ready peers $(PACKAGE)  ## sites under load: processes, containers, packages
	$(BY_FILE) -n 3 --durations 10 $(SITES)

images: peers  ## the images that `sites` needs
	$(PYTHON) -m tests.e2e.containers.build

# HAProxy of Debian's newer suites, beside the installed one: suite and version of the package.
HAPROXY_3.0 := trixie 3.0.11-1+deb13u4
HAPROXY_3.2 := sid 3.2.26-1
HAPROXY_3.4 := experimental 3.4.7-1
HAPROXY ?= 3.4
HAPROXY_TESTS ?= tests/integration/lb/haproxy/test_client.py tests/integration/lb/haproxy/test_supervisor.py tests/integration/lb/sync/test_applier.py tests/integration/lb/sync/test_runtime_update.py tests/integration/lb/sync/test_maintenance.py

haproxy-versions: $(VENV)/ready peers $(HAPROXY:%=.haproxy/%/haproxy)  ## the quick tests of HAProxy with newer ones (HAPROXY="3.0 3.2 3.4")
	for version in $(HAPROXY); do \
	  PATH="$$PWD/.haproxy/$$version:$$PATH" $(BIN)/python -m pytest -q -n 3 $(HAPROXY_TESTS) || exit 1; \
	done

haproxy-all:  ## long: all tests of the load balancer with newer ones
	$(MAKE) haproxy-versions HAPROXY="3.0 3.2 3.4" HAPROXY_TESTS="tests/unit/lb/render tests/integration/lb tests/integration/test_examples.py"

.haproxy/%/haproxy: Makefile tests/tools/other_haproxy.sh | peers
	tests/tools/other_haproxy.sh $(HAPROXY_$*) $(@D)

soak: $(VENV)/ready peers  ## long: 20,000 examples per property, 50,000 of the state machine, 1,000 seeds, 20 mixed clusters
	HYPOTHESIS_PROFILE=soak $(BIN)/python -m pytest -q -m 'not soak' tests/unit/wire tests/unit/swim tests/unit/serf tests/unit/lb tests/integration/lb --timeout 3600
	$(BIN)/gossip sim swarm --seeds 0..999 --jobs 2
	HYPOTHESIS_PROFILE=soak $(BIN)/python -m pytest -q tests/unit/sim/test_state_machine.py --timeout 7200
	$(BIN)/python -m pytest -q -m soak tests --ignore tests/e2e/lb --ignore tests/e2e/containers --timeout 3600

accept-lb: $(VENV)/ready peers  ## long: kills, swaps under load, against real HAProxy
	$(BIN)/python -m pytest -q -m soak tests/e2e/lb --timeout 3600

accept-containers: $(VENV)/ready peers  ## long: sites of containers under load on the engine: scale, stop, kill, pause, move
	$(BIN)/python -m pytest -q -m soak tests/e2e/containers --timeout 3600 -o log_cli=true --log-cli-level=INFO

accept-page: $(VENV)/ready peers  ## the page in Chromium, the metrics in Prometheus (3 min)
	@command -v chromium >/dev/null || $(INSTALL) chromium
	@command -v prometheus >/dev/null || $(UNPACK) prometheus
	$(BIN)/pip install -q --require-hashes -r requirements-page.lock
	$(BIN)/python -m pytest -q tests/e2e/dashboard

bench bench-dense bench-guard: $(VENV)/ready peers
bench:  ## ours beside Serf in the same run, into docs/results.md (15 min at most, idle machine)
	$(BIN)/python -m benchmarks.comparison $@

bench-dense:  ## the same with up to 300 agents on this machine (15 min, at most 25)
	$(BIN)/python -m benchmarks.comparison $@ --minutes 25

bench-guard:  ## fail if a ratio to Serf got worse than the committed baseline (3 min)
	$(BIN)/python -m benchmarks.comparison $@

bench-accept: $(VENV)/ready peers  ## make today's ratios the baseline
	$(BIN)/python -m benchmarks.comparison bench-guard --accept

TRAEFIK := 3.7.1

bench-lb: $(VENV)/ready peers .peers/traefik/bin/traefik  ## the load balancer beside Traefik, and its growth (ARGS="--only rest --runs 1"; idle machine)
	$(BIN)/python -m benchmarks.balancer $(ARGS)

.peers/traefik/bin/traefik:
	@command -v micromamba >/dev/null || \
	  { echo "make bench-lb: micromamba, which fetches Traefik, is missing: https://mamba.readthedocs.io says how to install it" >&2; exit 1; }
	micromamba create -q -y -p $(CURDIR)/.peers/traefik --override-channels -c conda-forge traefik=$(TRAEFIK)

fuzz: $(VENV)/ready  ## long: random bytes for every reader of bytes and files, FUZZ_SECONDS (60) for each
	$(BIN)/pip install -q --require-hashes -r requirements-fuzz.lock
	$(BIN)/python -m tests.fuzz

papers: $(VENV)/ready  ## long: the tables of the papers, in the simulator (an hour and a half)
	$(BIN)/pip install -q --require-hashes -r requirements-bench.lock
	$(BIN)/python -m benchmarks.papers.swim --svg docs/results/swim.svg
	$(BIN)/python -m benchmarks.papers.lifeguard --svg docs/results/lifeguard.svg
	$(BIN)/python -m benchmarks.papers.rapid --svg docs/results/rapid.svg

peers: .peers/ready podman  ## the real programs that the tests talk to; no service is installed
	@$(INSTALL) strace patchelf
	@[ ! -S /var/run/docker.sock ] || $(INSTALL) debootstrap
	@[ ! -S /var/run/docker.sock ] || { docker compose version || docker-compose version; } >/dev/null 2>&1 || $(INSTALL) docker-compose

podman:
	@[ -x .peers/podman/bin/podman ] || ! command -v micromamba >/dev/null || micromamba create -q -y -p $(CURDIR)/.peers/podman -c conda-forge podman

.peers/ready:
	@$(UNPACK) haproxy serf nginx
	@touch $@

$(VENV)/ready: requirements.lock pyproject.toml
	@echo "Installing Python packages into $(VENV) ..."
	@$(PYTHON) -m venv --clear $(VENV) >/dev/null 2>&1 || { $(INSTALL) python3-venv && $(PYTHON) -m venv --clear $(VENV); }
	@$(BIN)/pip install -q --no-compile --use-pep517 --require-hashes -r requirements.lock
	@$(BIN)/pip install -q --no-deps -e .
	@touch $@

# Built anew after a change of what is in them, and after a commit, which gives them a version of its own.
PACKAGED = $(wildcard $(shell git ls-files gossip lb deploy/package images/requirements.lock pyproject.toml 2>/dev/null))
PACKAGES := dist/.built-$(shell git rev-parse --short HEAD 2>/dev/null)

package: $(PACKAGES)  ## Debian packages and an archive with an interpreter of their own, in dist/
	@ls -sh dist/*_$$($(BIN)/gossip --version | head -1)_amd64.*

$(PACKAGES): $(VENV)/ready build/interpreter/bin/python3 $(PACKAGED)
	@command -v strip >/dev/null || $(INSTALL) binutils
	nice $(BIN)/python deploy/package/build.py
	touch $@

build/interpreter/bin/python3: deploy/package/interpreter.lock
	@command -v micromamba >/dev/null || \
	  { echo "make package: micromamba, which fetches the interpreter, is missing: https://mamba.readthedocs.io says how to install it" >&2; exit 1; }
	rm -rf build/interpreter
	micromamba create -q -y -r build/micromamba -p build/interpreter --relocate-prefix /usr/lib/gossip --file $<
	touch $@

lock:  ## resolve the lock files anew from pyproject.toml
	$(BIN)/pip install -q uv
	$(BIN)/uv pip compile -q --upgrade --extra lb --extra mdns --extra pretty --group dev --generate-hashes --no-header --no-annotate pyproject.toml -o requirements.lock
	micromamba create -q --dry-run --json -p build/none --no-deps --override-channels -c conda-forge --platform linux-64 \
	  python=3.11 openssl libffi libzlib bzip2 liblzma libexpat libuuid | $(BIN)/python -c 'import json, sys; \
	  print("@EXPLICIT", *(x["url"] + "#" + x["sha256"] for x in json.load(sys.stdin)["actions"]["LINK"]), sep="\n")' \
	  >deploy/package/interpreter.lock
	$(BIN)/uv pip compile -q --extra lb -c requirements.lock --generate-hashes --no-header --no-annotate pyproject.toml -o images/requirements.lock
	$(BIN)/uv pip compile -q --upgrade --group page -c requirements.lock --generate-hashes --no-header --no-annotate -o requirements-page.lock
	$(BIN)/uv pip compile -q --upgrade --group bench -c requirements.lock --generate-hashes --no-header --no-annotate -o requirements-bench.lock
	$(BIN)/uv pip compile -q --upgrade --group fuzz -c requirements.lock --generate-hashes --no-header --no-annotate -o requirements-fuzz.lock

clean:  ## remove what the targets above made
	rm -rf $(VENV) .haproxy .peers .python .mypy_cache .ruff_cache .hypothesis .import_linter_cache dist build
