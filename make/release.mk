# The files of a release, which RELEASING.md describes. The Makefile includes this file.

.PHONY: compat release committed check-workflows

RELEASE = $(shell $(PYTHON) -c 'from gossip.version import RELEASE; print(RELEASE)')
RELEASE_DIR := dist/release
RELEASE_IMAGES := agent haproxy
BUILD_FLAGS ?= --pull --no-cache

LAST_RELEASE = $(shell $(PYTHON) -m tests.support.releases)

compat: $(VENV)/ready system-peers  ## the last release's own tests against this checkout; ARGS="-k compose" selects tests
	$(BIN)/python -m tests.compat.previous_release $(LAST_RELEASE) $(ARGS)

release: committed $(BIN)/uv $(SUPPORTED_PACKAGES)  ## wheel, source archive, packages, images and checksums, in dist/release/
	rm -rf $(RELEASE_DIR)
	$(BIN)/uv build -q --python $(BIN)/python --no-create-gitignore --out-dir $(RELEASE_DIR)
	cp LICENSE gossip/NOTICE.txt $(if $(SUPPORTED_PACKAGES),$(PACKAGE_FILES)) $(RELEASE_DIR)
	IMAGE_PREFIX=gossip-release images/build -q $(BUILD_FLAGS)
	for target in $(RELEASE_IMAGES); do \
	  docker tag gossip-release-$$target gossip-$$target:$(RELEASE) && docker rmi gossip-release-$$target || exit 1; \
	done
	docker run --rm --network none gossip-agent:$(RELEASE) --print-config >/dev/null
	docker run --rm --network none --entrypoint sh gossip-haproxy:$(RELEASE) -ec 'haproxy -v; gossip-lb run --print-config' >/dev/null
	docker save $(RELEASE_IMAGES:%=gossip-%:$(RELEASE)) >$(RELEASE_DIR)/images-$(HOST_ARCH).tar
	gzip $(RELEASE_DIR)/images-$(HOST_ARCH).tar
	cd $(RELEASE_DIR) && sha256sum -- * >SHA256SUMS && ls -sh1

# The version names a commit, so the files must have exactly that commit's content.
committed:
	@changes=$$(git status --porcelain) && [ -z "$$changes" ] || \
	  { echo "make release: this is not a clean clone: commit or remove what 'git status' lists" >&2; exit 1; }

check-workflows: .peers/actionlint/bin/actionlint  ## check .github/workflows; needs micromamba
	PATH="$(CURDIR)/$(<D):$$PATH" actionlint

.peers/actionlint/bin/actionlint:
	micromamba create -q -y -p $(CURDIR)/.peers/actionlint --override-channels -c conda-forge actionlint shellcheck
