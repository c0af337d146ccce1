# Each recipe line is something that a person could type. `make demo` and `make test` set up what they need.
# The distribution's Python, if it is new enough: one built without profile-guided optimisation takes a third longer.
PYTHON ?= $(shell /usr/bin/python3 -c 'import tomllib' 2>/dev/null && echo /usr/bin/python3 || echo python3)
VENV := .venv
BIN := $(VENV)/bin
INSTALL := tests/tools/apt_install.sh
UNPACK := tests/tools/unpack_peer.sh .peers
export PATH := $(PATH):/usr/sbin:$(CURDIR)/.peers/usr/sbin:$(CURDIR)/.peers/usr/bin
export PYTHONDONTWRITEBYTECODE =

# With REQUIRE=--require-programs, a test whose program is missing fails instead of being skipped.
PYTEST = $(BIN)/python -m pytest -q $(REQUIRE)
# Most tests wait for other processes, so there are more workers than cores.
BY_FILE := --dist loadfile --no-loadscope-reorder
TOGETHER := $(MAKE) --no-print-directory --jobs --keep-going

.PHONY: help demo quick test test-system soak fmt check quick-tests tests coverage system-tests site-tests haproxy-versions images peers system-peers page-peers bench bench-dense bench-guard bench-accept bench-lb fuzz papers package lock clean

help:  ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*##/\t/' | expand -t 18

demo: $(VENV)/ready  ## watch HAProxy follow a real gossip cluster (90 s at most)
	@$(UNPACK) haproxy serf
	$(BIN)/gossip-lb demo

quick: $(VENV)/ready  ## lint, types and the unit tests; needs only Python
	@$(TOGETHER) check quick-tests

test: $(VENV)/ready peers  ## also the properties, and real HAProxy and Serf; needs only the distribution's packages
	@$(TOGETHER) check tests

test-system: $(VENV)/ready system-peers  ## coverage, packages, images, systemd, released versions, newer HAProxy; needs Docker and micromamba
	@$(TOGETHER) --output-sync coverage haproxy-versions images package system-tests
	@$(MAKE) --no-print-directory site-tests

soak: $(VENV)/compiled system-peers page-peers images package  ## all long tests, random examples and 1,000 seeds (two hours)
	@$(MAKE) $(IN_TURN) soak-ten-hosts soak-together

fmt: $(VENV)/ready  ## format the code and sort the imports
	$(BIN)/ruff check -q --select I --fix .
	$(BIN)/ruff format -q .

check: $(VENV)/ready  ## style, types and layers
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/lint-imports
	nice $(BIN)/mypy
	$(BIN)/python tests/tools/check_sizes.py

quick-tests: $(VENV)/ready
	HYPOTHESIS_PROFILE=quick $(PYTEST) -n 2 -m 'not (system or soak or haproxy or serf)' tests/unit

# These have no test of this level, and take seconds to import.
ONLY_SYSTEM := tests/e2e/containers tests/e2e/dashboard tests/e2e/https tests/fuzz tests/project/deploy/test_manifests.py

tests: $(VENV)/compiled peers
	$(PYTEST) $(BY_FILE) -n 6 --isolate -m 'not (system or soak)' $(ONLY_SYSTEM:%=--ignore %)

# Without this step, each worker would compile the same modules, which takes longer than importing them.
$(VENV)/compiled: $(VENV)/ready
	@$(BIN)/python -m pytest -q --collect-only >/dev/null || true # the test run reports any error
	@touch $@

coverage: $(VENV)/ready peers  ## check that the unit tests of each deciding module cover all of its branches
	$(BIN)/python tests/tools/own_coverage.py

system-tests: $(VENV)/compiled system-peers
	$(PYTEST) $(BY_FILE) -n 4 -m 'system and not soak' --ignore tests/e2e

REFERENCE_SITE := tests/e2e/containers/test_reference_site.py

# These tests count the requests that a site loses while it changes, so nothing else runs beside them.
# The reference site runs alone, because keepalived moves the address away from a host that is starved of CPU.
site-tests: $(VENV)/ready system-peers
	$(PYTEST) -m 'system and not soak' $(REFERENCE_SITE)
	$(PYTEST) $(BY_FILE) -n 3 --durations 10 -m 'system and not soak' tests/e2e --ignore $(REFERENCE_SITE)

images: system-peers
	$(PYTHON) -m tests.e2e.containers.build

HAPROXY ?= 3.4
HAPROXY_TESTS ?= $(addprefix tests/integration/lb/,haproxy view test_site.py sync/test_applier.py sync/test_haproxy_balancer.py sync/test_maintenance.py sync/test_runtime_update.py)

haproxy-versions: $(VENV)/compiled peers $(HAPROXY:%=.haproxy/%/haproxy)  ## the load balancer's tests with newer HAProxy (HAPROXY="3.0 3.4")
	for version in $(HAPROXY); do \
	  PATH="$$PWD/.haproxy/$$version:$$PATH" $(PYTEST) $(BY_FILE) -n 3 --isolate -m 'haproxy and not (system or soak)' $(HAPROXY_TESTS) || exit 1; \
	done

.haproxy/%/haproxy: tests/tools/other_haproxy.sh | system-peers
	tests/tools/other_haproxy.sh $* $(@D)

.PHONY: soak-ten-hosts soak-together soak-containers soak-processes soak-computing soak-tests soak-properties soak-seeds soak-haproxy

# The long tests mostly wait, but two cores cannot run two sites of containers. The parts that only compute get the
# CPU time that is left.
IN_TURN := --no-print-directory --jobs=1 --keep-going

soak-together:
	@$(TOGETHER) soak-containers soak-processes soak-computing

soak-processes:
	@$(MAKE) $(IN_TURN) soak-tests soak-haproxy

soak-computing:
	@nice -n 19 $(MAKE) $(IN_TURN) soak-seeds soak-properties fuzz

LAST_RELEASE := 2a400aa

build/released/dist:
	rm -rf $(@D) && git clone -q . $(@D) && git -C $(@D) checkout -q $(LAST_RELEASE)
	$(MAKE) -C $(@D) package

SOAK = $(PYTEST) -m soak --timeout 3600 --durations 20

soak-containers: build/released/dist
	RELEASED_PACKAGES=$< $(SOAK) tests/e2e/containers

# These sites run alone. Linux may give each of their processes as much CPU time as all containers together.
TEN_HOSTS := tests/e2e/deploys/test_releases.py tests/e2e/deploys/test_all_hosts_at_once.py

soak-ten-hosts:
	$(SOAK) $(TEN_HOSTS)

soak-tests:
	$(SOAK) --ignore tests/e2e/containers $(TEN_HOSTS:%=--ignore %)

soak-properties:
	HYPOTHESIS_PROFILE=soak $(PYTEST) -n 2 -m 'hypothesis and not soak' --timeout 3600

soak-seeds:
	$(BIN)/gossip sim swarm --seeds 0..999 --jobs 2
	$(BIN)/gossip-lb sim swarm --seeds 0..999 --jobs 2

soak-haproxy:
	$(MAKE) haproxy-versions HAPROXY="3.0 3.2 3.4" HAPROXY_TESTS=tests

bench bench-dense bench-guard: $(VENV)/ready peers
bench:  ## convergence, start and CPU time beside Serf, into docs/results.md (10 min, idle machine)
	$(BIN)/python -m benchmarks.comparison $@ $(ARGS)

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

peers:  ## the real programs that the tests talk to; no service is installed
	@$(UNPACK) haproxy serf nginx

system-peers: peers
	@$(INSTALL) strace patchelf iproute2 iptables debootstrap curl openssl lego pebble python3-certbot
	@$(UNPACK) certbot keepalived
	@{ docker compose version || docker-compose version; } >/dev/null 2>&1 || $(INSTALL) docker-compose
	@[ -x .peers/podman/bin/podman ] || ! command -v micromamba >/dev/null || micromamba create -q -y -p $(CURDIR)/.peers/podman -c conda-forge podman

page-peers: $(VENV)/ready
	@command -v chromium >/dev/null || $(INSTALL) chromium
	@$(UNPACK) prometheus
	$(BIN)/pip install -q --require-hashes -r requirements-page.lock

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
