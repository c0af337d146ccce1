# The Debian packages and the archive. The Makefile includes this file.

.PHONY: package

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
