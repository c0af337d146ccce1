# Each recipe line is a command that you could type. `make demo` and `make test` set up what they need.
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
BY_FILE := --dist loadfile --no-loadscope-reorder
TOGETHER := $(MAKE) --no-print-directory --jobs --keep-going

.PHONY: help demo quick properties test test-system fmt check coverage haproxy-versions peers system-peers page-peers lock clean
.PHONY: check-shell run-unit-tests run-short-tests run-tests run-system-tests run-site-tests build-images

help:  ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*##/\t/' | expand -t 18

demo: $(BIN)/gossip-lb  ## watch HAProxy follow a real gossip cluster (90 s at most); needs only Python and HAProxy
	@[ "$$(uname)" != Linux ] || command -v haproxy >/dev/null || \
	  { $(UNPACK) haproxy && { $(UNPACK) serf || echo "The demo runs without Serf."; }; }
	$(BIN)/gossip-lb demo $(ARGS)

quick: $(VENV)/ready  ## lint, types and the unit tests; needs only Python
	@$(TOGETHER) check run-unit-tests

# Naming the files saves the import of all other tests.
properties: $(VENV)/ready  ## the property-based tests of the protocol and the load balancer; needs only Python
	$(PYTEST) -n 2 --level unit,simulation -m hypothesis --timeout 3600 $$(grep -rlE --include='test_*.py' 'hypothesis|properties.models' tests/unit)

test: $(VENV)/ready peers  ## also the properties, and real HAProxy and Serf; needs only the distribution's packages
	@$(TOGETHER) check run-short-tests run-tests

test-system: $(VENV)/ready system-peers  ## coverage, packages, images, systemd, released versions, newer HAProxy; needs Docker and micromamba
	@$(TOGETHER) --output-sync check-shell coverage haproxy-versions build-images $(SUPPORTED_PACKAGES) run-system-tests
	@$(MAKE) --no-print-directory run-site-tests

fmt: $(VENV)/ready  ## format the code and sort the imports
	$(BIN)/ruff check -q --select I --fix .
	$(BIN)/ruff format -q .

check: $(VENV)/ready  ## style, types and layers
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/lint-imports
	$(BIN)/lint-imports tests/imports.toml
	$(BIN)/mypy
	$(BIN)/python tests/tools/check_sizes.py

check-shell: system-peers  ## ShellCheck for the update script
	shellcheck deploy/compose/update

run-unit-tests: $(VENV)/ready
	HYPOTHESIS_PROFILE=quick $(PYTEST) -n 2 --level unit,simulation

# Each xdist worker collects every test of its run, which takes longer than running a typical unit test.
# So the unit tests run in one process without xdist. tests/support/levels.py decides the level of each test.
run-short-tests: $(VENV)/compiled peers
	$(PYTEST) --isolate --level unit

run-tests: $(VENV)/compiled peers
	$(PYTEST) --isolate $(BY_FILE) -n auto --level simulation,integration

# Without this step, each worker would compile the same modules, which takes longer than importing them.
$(VENV)/compiled: $(VENV)/ready
	@$(BIN)/python -m pytest -q --collect-only >/dev/null || true # the test run reports any error
	@touch $@

coverage: $(VENV)/ready peers  ## check that the unit tests of each deciding module cover all of its branches
	$(BIN)/python tests/tools/own_coverage.py

run-system-tests: $(VENV)/compiled system-peers
	$(PYTEST) $(BY_FILE) -n 4 --level system --ignore tests/e2e

REFERENCE_SITE := tests/e2e/containers/test_reference_site.py

# These tests count the requests that a site loses while it changes, so nothing else runs beside them.
# The reference site runs alone, because keepalived moves the address away from a host that is starved of CPU.
run-site-tests: $(VENV)/ready system-peers .haproxy/3.0/haproxy .haproxy/3.4/haproxy
	$(PYTEST) --level system $(REFERENCE_SITE)
	$(PYTEST) $(BY_FILE) -n 3 --durations 10 --level system tests/e2e --ignore $(REFERENCE_SITE)

build-images: system-peers
	$(PYTHON) -m tests.e2e.containers.build

HAPROXY ?= 3.4
HAPROXY_TESTS ?= $(wildcard tests/integration/lb/haproxy/test_*.py) tests/integration/lb/test_site.py \
  $(addprefix tests/integration/lb/haproxy/sync/,test_applier.py test_haproxy_balancer.py test_maintenance.py test_runtime_update.py)

haproxy-versions: $(VENV)/compiled peers $(HAPROXY:%=.haproxy/%/haproxy)  ## the load balancer's tests with newer HAProxy (HAPROXY="3.0 3.4")
	for version in $(HAPROXY); do \
	  PATH="$$PWD/.haproxy/$$version:$$PATH" $(PYTEST) $(BY_FILE) -n 3 --isolate --level integration -m haproxy $(HAPROXY_TESTS) || exit 1; \
	done

.haproxy/%/haproxy: tests/tools/other_haproxy.sh | system-peers
	tests/tools/other_haproxy.sh $* $(@D)

peers:  ## the real programs that the tests talk to; no service is installed
	@$(UNPACK) haproxy serf nginx

system-peers: peers
	@$(INSTALL) strace patchelf iproute2 iptables debootstrap curl openssl lego pebble python3-certbot
	@$(UNPACK) caddy certbot keepalived shellcheck
	@command -v redis-server >/dev/null || $(UNPACK) redis-tools redis-server
	@{ docker compose version || docker-compose version; } >/dev/null 2>&1 || $(INSTALL) docker-compose
	@[ -x .peers/podman/bin/podman ] || ! command -v micromamba >/dev/null || micromamba create -q -y -p $(CURDIR)/.peers/podman -c conda-forge podman
	@[ -x .peers/compose/bin/docker-compose ] || ! command -v micromamba >/dev/null || \
	  micromamba create -q -y -p $(CURDIR)/.peers/compose --override-channels -c conda-forge docker-compose=2.40.1
	@[ -x .peers/compose5/bin/docker-compose ] || ! command -v micromamba >/dev/null || \
	  micromamba create -q -y -p $(CURDIR)/.peers/compose5 --override-channels -c conda-forge docker-compose=5.5.1

page-peers: $(VENV)/ready
	@command -v chromium >/dev/null || $(INSTALL) chromium
	@$(UNPACK) prometheus
	$(BIN)/pip install -q --require-hashes -r requirements/page.lock

# The programs, with only the libraries that the demo needs. `make lock` derives demo.lock from these two files.
$(BIN)/gossip-lb: requirements/dev.lock pyproject.toml
	@echo "Installing Python packages into $(VENV) ..."
	@$(PYTHON) -m venv --clear $(VENV) >/dev/null 2>&1 || { $(INSTALL) python3-venv && $(PYTHON) -m venv --clear $(VENV); }
	@$(BIN)/pip install -q --no-compile --use-pep517 --require-hashes -r requirements/demo.lock
	@$(BIN)/pip install -q --no-deps -e .

$(VENV)/ready: $(BIN)/gossip-lb
	@echo "Adding the test tools to $(VENV) ..."
	@$(BIN)/pip install -q --no-compile --use-pep517 --require-hashes -r requirements/dev.lock
	@touch $@

$(BIN)/uv: $(VENV)/ready
	$(BIN)/pip install -q uv

# The locked versions must install on every supported Python, whichever Python resolves them.
OLDEST_PYTHON = $(shell sed -n 's/^requires-python = ">=\(.*\)"/\1/p' pyproject.toml)
RESOLVE = $(BIN)/uv pip compile -q --python-version $(OLDEST_PYTHON) --generate-hashes --no-header --no-annotate
RESOLVE_INTERPRETER = micromamba create -q --dry-run --json -p build/none --no-deps --override-channels -c conda-forge --platform $(1) \
  python=$(OLDEST_PYTHON) openssl libffi libzlib bzip2 liblzma libexpat libuuid | $(BIN)/python -c 'import json, sys; \
  print("@EXPLICIT", *(x["url"] + "\#" + x["sha256"] for x in json.load(sys.stdin)["actions"]["LINK"]), sep="\n")'

lock: $(BIN)/uv  ## resolve the lock files anew from pyproject.toml
	$(RESOLVE) --upgrade --extra lb --extra mdns --extra pretty --group dev pyproject.toml -o requirements/dev.lock
	$(call RESOLVE_INTERPRETER,linux-64) >deploy/package/interpreter-amd64.lock
	$(call RESOLVE_INTERPRETER,linux-aarch64) >deploy/package/interpreter-arm64.lock
	$(RESOLVE) --extra lb -c requirements/dev.lock pyproject.toml -o images/requirements.lock
	$(RESOLVE) --extra lb --extra pretty -c requirements/dev.lock pyproject.toml -o requirements/demo.lock
	$(RESOLVE) --upgrade --group page -c requirements/dev.lock -o requirements/page.lock
	$(RESOLVE) --upgrade --group bench -c requirements/dev.lock -o requirements/bench.lock
	$(RESOLVE) --upgrade --group fuzz -c requirements/dev.lock -o requirements/fuzz.lock
	$(RESOLVE) --upgrade --group nicegui -c requirements/dev.lock -o requirements/nicegui.lock

clean:  ## remove what the targets above made
	rm -rf $(VENV) .haproxy .peers .python .mypy_cache .ruff_cache .hypothesis .import_linter_cache dist build

include make/package.mk make/release.mk make/benchmarks.mk make/soak.mk
