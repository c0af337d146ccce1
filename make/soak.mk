# The long tests. The Makefile includes this file.

.PHONY: soak soak-share fuzz soak-ten-hosts soak-together soak-containers soak-processes soak-computing soak-tests soak-properties soak-seeds soak-haproxy
.PHONY: application-peers

soak: $(VENV)/compiled system-peers page-peers application-peers build-images package  ## all long tests, random examples and 1,000 seeds (several hours)
	@$(MAKE) $(IN_TURN) soak-ten-hosts soak-together

# The long tests mostly wait, but two cores cannot run two sites of containers. The parts that only compute get the
# CPU time that is left.
IN_TURN := --no-print-directory --jobs=1 --keep-going

soak-together:
	@$(TOGETHER) soak-containers soak-processes soak-computing

# A fuzzer has a time limit. At a low priority, it would reach that limit before its first input.
soak-processes:
	@$(MAKE) $(IN_TURN) soak-tests soak-haproxy fuzz

soak-computing:
	@nice -n 19 $(MAKE) $(IN_TURN) soak-seeds soak-properties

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

soak-containers: build/released/dist .peers/docker
	RELEASED_PACKAGES=$< $(SOAK) tests/e2e/containers

# These sites run alone. Linux may give each of their processes as much CPU time as all containers together.
TEN_HOSTS := tests/e2e/deploys/test_releases.py tests/e2e/deploys/test_all_hosts_at_once.py

soak-ten-hosts:
	$(SOAK) $(TEN_HOSTS)

soak-tests: .haproxy/3.0/haproxy .haproxy/3.4/haproxy
	$(SOAK) --ignore tests/e2e/containers $(TEN_HOSTS:%=--ignore %)

SHARE ?= $(shell git rev-list --count HEAD)
# These files have tests only if Playwright is installed, so they would shift the shares between machines.
BROWSER_TESTS := tests/e2e/containers/test_browser_pages.py tests/e2e/dashboard/test_browser.py

# Some long tests need programs that CI does not install, so a missing program only skips its test.
soak-share: override REQUIRE =
soak-share: $(VENV)/compiled system-peers $(SUPPORTED_PACKAGES)  ## a hundredth of the long tests, chosen by the commit or by SHARE=NUMBER
	$(SOAK) -n 2 --dist worksteal --share $(SHARE) $(addprefix --ignore ,$(TEN_HOSTS) $(BROWSER_TESTS))

soak-properties:
	HYPOTHESIS_PROFILE=soak $(PYTEST) -n 2 -m 'hypothesis and not soak' --timeout 3600

soak-seeds:
	$(BIN)/gossip sim swarm --seeds 0..999 --jobs 2
	$(BIN)/gossip-lb sim swarm --seeds 0..999 --jobs 2

soak-haproxy:
	$(MAKE) haproxy-versions HAPROXY="3.0 3.2 3.4" HAPROXY_TESTS=tests
	PATH="$$PWD/.haproxy/3.4:$$PATH" $(SOAK) --level soak,system tests/e2e/traffic/test_faults.py tests/e2e/lb/test_tcp_sessions.py

fuzz: $(VENV)/ready  ## long: random bytes for every reader of bytes and files, FUZZ_SECONDS (60) for each
	$(BIN)/pip install -q --require-hashes -r requirements/fuzz.lock
	$(BIN)/python -m tests.fuzz
