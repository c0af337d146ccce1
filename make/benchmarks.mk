# The benchmarks. The Makefile includes this file.

.PHONY: bench bench-dense bench-guard bench-accept bench-lb papers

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

papers: $(VENV)/ready  ## long: the tables of the papers, in the simulator (an hour and a half)
	$(BIN)/pip install -q --require-hashes -r requirements/bench.lock
	$(BIN)/python -m benchmarks.papers.swim --svg docs/results/swim.svg
	$(BIN)/python -m benchmarks.papers.lifeguard --svg docs/results/lifeguard.svg
	$(BIN)/python -m benchmarks.papers.rapid --svg docs/results/rapid.svg
