# The benchmarks. The Makefile includes this file.

.PHONY: bench converge bench-guard bench-data-path matrix scorecard papers mutants

bench converge bench-guard: $(VENV)/ready peers
bench:  ## convergence, start and CPU time beside Serf, into docs/results.md (20 to 30 min, idle machine)
	$(BIN)/python -m benchmarks.comparison $@ $(ARGS)

converge:  ## convergence of real agents beside Serf and the simulator, into build/ (3 min, ARGS="--agents 32")
	$(BIN)/python -m benchmarks.comparison $@ $(ARGS)

bench-guard:  ## fail if a time or a cost is worse than the last release's (3 min, idle machine)
	$(BIN)/python -m benchmarks.comparison $@ $(ARGS)

bench-data-path: $(VENV)/ready peers  ## HAProxy's CPU time per request, beside a minimal haproxy.cfg (3 min, idle machine)
	@command -v h2load >/dev/null || $(UNPACK) nghttp2-client
	$(BIN)/python -m benchmarks.data_path $(ARGS)

matrix: $(VENV)/ready system-peers .haproxy/3.0/haproxy  ## lost requests beside the last release and plain HAProxy, into docs/results/matrix.svg (25 min, root, idle machine)
	$(BIN)/python -m benchmarks.matrix $(or $(ARGS),--picture docs/results/matrix.svg)

scorecard: $(VENV)/ready system-peers  ## what visitors of the README's site see, beside the last release (13 min, Docker, idle machine)
	$(BIN)/python -m benchmarks.scorecard $(ARGS)

papers: $(VENV)/ready  ## long: the tables of the papers, in the simulator (an hour and a half)
	$(BIN)/pip install -q --require-hashes -r requirements/bench.lock
	mkdir -p build
	$(BIN)/python -m benchmarks.papers.swim --svg build/swim.svg
	$(BIN)/python -m benchmarks.papers.lifeguard --svg build/lifeguard.svg
	$(BIN)/python -m benchmarks.papers.rapid --svg build/rapid.svg

mutants: $(VENV)/ready peers  ## list small bugs that no test notices (ARGS="--since main" or ARGS="lb/policy --count 20")
	$(BIN)/python -m benchmarks.mutation $(ARGS)
