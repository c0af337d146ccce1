# The Debian packages and the archive. The Makefile includes this file.

.PHONY: package

# The processor of each supported architecture, as `uname -m` names it.
MACHINE_amd64 := x86_64
MACHINE_arm64 := aarch64
HOST_ARCH := $(shell uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
ARCH := $(HOST_ARCH)
MACHINE := $(MACHINE_$(ARCH))
STRIP := $(if $(filter $(HOST_ARCH),$(ARCH)),strip,$(MACHINE)-linux-gnu-strip)
# On other machines, the tests and `make release` leave the packages out.
SUPPORTED_PACKAGES := $(if $(MACHINE),package)

# Built anew after a change of what is in them, and after a commit, which gives them a version of its own.
PACKAGED = $(wildcard $(shell git ls-files gossip lb deploy/package images/requirements.lock pyproject.toml 2>/dev/null))
PACKAGES := dist/.built-$(ARCH)-$(shell git rev-parse --short HEAD 2>/dev/null)
PACKAGE_FILES = dist/*_$$($(BIN)/gossip --version | head -1)_$(ARCH).*

package: $(PACKAGES)  ## Debian packages and an archive with their own interpreter, in dist/; ARCH=amd64 or arm64
	@ls -sh $(PACKAGE_FILES)

$(PACKAGES): $(VENV)/ready build/$(ARCH)/interpreter/bin/python3 build/$(HOST_ARCH)/interpreter/bin/python3 $(PACKAGED)
	@command -v $(STRIP) >/dev/null || $(INSTALL) binutils binutils-$(subst _,-,$(MACHINE))-linux-gnu
	nice $(BIN)/python deploy/package/build.py $(ARCH) $(MACHINE) $(STRIP) build/$(HOST_ARCH)/interpreter/bin/python3
	touch $@

# With --no-pyc, micromamba does not run the interpreter, which may be for another processor.
build/%/interpreter/bin/python3: $(wildcard deploy/package/interpreter-*.lock)
	@[ -n "$(MACHINE_$*)" ] || \
	  { echo "make package: the packages need amd64 or arm64, not $*: install with pip, or build the images" >&2; exit 1; }
	@command -v micromamba >/dev/null || \
	  { echo "make package: micromamba, which fetches the interpreter, is missing: https://mamba.readthedocs.io says how to install it" >&2; exit 1; }
	rm -rf build/$*
	micromamba create -q -y --no-pyc -r build/$*/micromamba -p build/$*/interpreter --relocate-prefix /usr/lib/gossip \
	  --file deploy/package/interpreter-$*.lock
	touch $@
