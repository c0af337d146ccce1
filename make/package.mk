# The Debian packages and the archive. The Makefile includes this file.

.PHONY: package

# Built anew after a change of what is in them, and after a commit, which gives them a version of its own.
PACKAGED = $(wildcard $(shell git ls-files gossip lb deploy/package images/requirements.lock pyproject.toml 2>/dev/null))
PACKAGES := dist/.built-$(shell git rev-parse --short HEAD 2>/dev/null)
PACKAGE_FILES = dist/*_$$($(BIN)/gossip --version | head -1)_amd64.*

# deploy/package/interpreter.lock is for amd64. Elsewhere, the tests and `make release` leave the packages out.
ARCH := $(shell uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
SUPPORTED_PACKAGES := $(if $(filter amd64,$(ARCH)),package)

package: $(PACKAGES)  ## Debian packages and an archive with an interpreter of their own, in dist/
	@ls -sh $(PACKAGE_FILES)

$(PACKAGES): $(VENV)/ready build/interpreter/bin/python3 $(PACKAGED)
	@command -v strip >/dev/null || $(INSTALL) binutils
	nice $(BIN)/python deploy/package/build.py
	touch $@

build/interpreter/bin/python3: deploy/package/interpreter.lock
	@[ -n "$(SUPPORTED_PACKAGES)" ] || \
	  { echo "make package: the packages need amd64, and this machine is $(ARCH): install with pip, or build the images" >&2; exit 1; }
	@command -v micromamba >/dev/null || \
	  { echo "make package: micromamba, which fetches the interpreter, is missing: https://mamba.readthedocs.io says how to install it" >&2; exit 1; }
	rm -rf build/interpreter
	micromamba create -q -y -r build/micromamba -p build/interpreter --relocate-prefix /usr/lib/gossip --file $<
	touch $@
