name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"   # `make soak`, once a week
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    # The tests need apt, passwordless sudo and Docker. GitHub's Ubuntu runners have all three.
    runs-on: ubuntu-24.04
    # `.ci/run` takes up to an hour on two cores, and a shared runner can be much slower.
    timeout-minutes: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 120 || 360 }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The version number and the compatibility tests need the commits of earlier releases.
          fetch-depth: 0
          persist-credentials: false

      # micromamba fetches the Python interpreter for the Debian packages, and Podman.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      - name: Put micromamba on the PATH
        run: echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"

      # The tests fetch newer HAProxy versions and the base images from Debian's archive.
      - name: Install Debian's archive keys
        run: tests/tools/apt_install.sh debian-archive-keyring

      # Ubuntu restricts unprivileged user namespaces, which the network tests use.
      - name: Allow user namespaces
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0

      - run: make check-workflows
      - run: .ci/run

      - if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: |
          tests/tools/apt_install.sh openssh-server pssh podman catatonit netavark aardvark-dns
          make soak REQUIRE=--require-programs
