# The long tests. The Makefile includes this file.

# Each part is meant to take under two hours on two cores. Every test of the level `soak` is in exactly one part.
SOAK_PARTS := ten-hosts busy-site operators healthy-sites applications departures sites others \
  updates swarm containers guarantees clusters haproxy seeds random

.PHONY: soak $(SOAK_PARTS:%=soak-%) soak-properties soak-share fuzz application-peers

# The parts run one after the other, because two cores cannot run two sites.
IN_TURN := --no-print-directory --jobs=1 --keep-going

soak:  ## all long tests, random examples and 1,000 seeds (many hours); `make soak-PART` runs one part of tests/README.md
	@$(MAKE) $(IN_TURN) $(SOAK_PARTS:%=soak-%)

build/released/dist: tests/support/releases.py
	rm -rf $(@D) && git clone -q . $(@D) && git -C $(@D) checkout -q $(LAST_RELEASE)
	$(MAKE) -C $(@D) package

SOAK = $(PYTEST) --level soak --timeout 3600 --durations 20

.peers/docker:
	tests/tools/current_docker.sh $@

# The real applications of tests/e2e/healthy_sites. No service is installed.
application-peers: $(addprefix .peers/,mariadb/usr/sbin/mariadbd wordpress/usr/bin/php gitea/bin/gitea nicegui/ready)

.peers/mariadb/usr/sbin/mariadbd:
	tests/tools/unpack_peer.sh .peers/mariadb mariadb-client-core mariadb-server-core

.peers/wordpress/usr/bin/php:
	tests/tools/unpack_wordpress.sh .peers/wordpress

.peers/gitea/bin/gitea:
	micromamba create -q -y -p $(CURDIR)/.peers/gitea --override-channels -c conda-forge gitea=1.25.5

.peers/nicegui/ready: requirements/nicegui.lock | $(VENV)/ready
	$(PYTHON) -m venv --clear $(@D)
	$(@D)/bin/pip install -q --require-hashes -r $<
	@touch $@

# Linux may give each process of these sites as much CPU time as all containers together.
TEN_HOSTS := tests/e2e/deploys/test_releases.py tests/e2e/deploys/test_all_hosts_at_once.py
CONTAINERS := tests/e2e/containers

# The paths of each part that runs tests. A part leaves out the paths of other parts that are below its own.
PATHS_ten-hosts := $(TEN_HOSTS)
PATHS_busy-site := tests/e2e/busy
PATHS_operators := tests/e2e/busy/operators
PATHS_healthy-sites := tests/e2e/healthy_sites
PATHS_applications := tests/e2e/healthy_sites/test_real_applications.py tests/e2e/traffic
PATHS_departures := tests/e2e/departures tests/e2e/deploys
PATHS_sites := tests/e2e
PATHS_others := tests
PATHS_updates := $(wildcard $(CONTAINERS)/test_update*.py) $(CONTAINERS)/test_visitors.py
PATHS_swarm := $(wildcard $(CONTAINERS)/test_swarm*.py $(CONTAINERS)/test_released*.py) $(CONTAINERS)/test_soak.py
PATHS_containers := $(CONTAINERS)
PATHS_guarantees := $(CONTAINERS)/guarantees
PATHS_clusters := $(CONTAINERS)/clusters $(CONTAINERS)/guarantees/test_machines.py

TEST_PARTS := $(foreach part,$(SOAK_PARTS),$(if $(PATHS_$(part)),$(part)))
CONTAINER_PARTS := updates swarm containers guarantees clusters
paths_below = $(filter $(addsuffix /%,$(1)),$(foreach part,$(TEST_PARTS),$(PATHS_$(part))))

$(TEST_PARTS:%=soak-%): soak-%: $(VENV)/compiled system-peers .haproxy/3.0/haproxy .haproxy/3.4/haproxy
	$(SOAK) $(PATHS_$*) $(addprefix --ignore ,$(call paths_below,$(PATHS_$*)))

$(CONTAINER_PARTS:%=soak-%): export RELEASED_PACKAGES := build/released/dist
$(CONTAINER_PARTS:%=soak-%): build/released/dist .peers/docker build-images package
soak-applications: application-peers
soak-sites soak-containers: page-peers
soak-sites soak-others: package

SHARE ?= $(shell git rev-list --count HEAD)
# These files have tests only if Playwright is installed, so they would shift the shares between machines.
BROWSER_TESTS := tests/e2e/containers/test_browser_pages.py tests/e2e/dashboard/test_browser.py

# Some long tests need programs that CI does not install, so a missing program only skips its test.
soak-share: override REQUIRE =
soak-share: $(VENV)/compiled system-peers $(SUPPORTED_PACKAGES)  ## a hundredth of the long tests, chosen by the commit or by SHARE=NUMBER
	$(SOAK) -n 2 --dist worksteal --share $(SHARE) $(addprefix --ignore ,$(TEN_HOSTS) $(BROWSER_TESTS))

soak-random:
	@$(MAKE) $(IN_TURN) soak-properties fuzz

soak-properties: $(VENV)/compiled peers
	HYPOTHESIS_PROFILE=soak $(PYTEST) -n 2 -m 'hypothesis and not soak' --timeout 3600

soak-seeds: $(VENV)/ready
	$(BIN)/gossip sim swarm --seeds 0..999 --jobs 2
	$(BIN)/gossip-lb sim swarm --seeds 0..999 --jobs 2

soak-haproxy: $(VENV)/compiled system-peers
	$(MAKE) haproxy-versions HAPROXY="3.0 3.2 3.4" HAPROXY_TESTS=tests
	PATH="$$PWD/.haproxy/3.4:$$PATH" $(SOAK) --level soak,system tests/e2e/traffic/test_faults.py tests/e2e/lb/test_tcp_sessions.py

fuzz: $(VENV)/ready  ## long: random bytes for every reader of bytes and files, FUZZ_SECONDS (60) for each
	$(BIN)/pip install -q --require-hashes -r requirements/fuzz.lock
	$(BIN)/python -m tests.fuzz
