name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"   # the parts of `make soak`, once a week
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    # The tests need apt, passwordless sudo and Docker. GitHub's Ubuntu runners have all three.
    runs-on: ubuntu-24.04
    # `.ci/run` takes up to an hour on two cores, and a shared runner can be much slower.
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          # The version number and the compatibility tests need the commits of earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: make check-workflows
      - run: .ci/run
      # A share can fail for an earlier commit's fault, so it does not decide about a commit.
      - run: make soak-share
        if: github.event_name == 'schedule'

  soak:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        part: [ten-hosts, busy-site, operators, healthy-sites, applications, departures, sites, others,
               updates, swarm, containers, haproxy, seeds, random]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
        with:
          # The version number and the compatibility tests need the commits of earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: tests/tools/apt_install.sh openssh-server pssh podman catatonit netavark aardvark-dns
      # A missing program fails its tests. The job's summary lists the skipped tests, such as those that need root.
      - run: make soak-${{ matrix.part }} REQUIRE="--require-programs --list-skipped=$GITHUB_STEP_SUMMARY"

  soak-not-run:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      matrix:
        part: [guarantees, clusters]
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - name: Say that this part needs another machine
        run: |
          text="make soak-${{ matrix.part }} did not run. Its Kubernetes and Nomad tests need root and cgroup v1."
          echo "::warning::$text"
          echo "$text" >> "$GITHUB_STEP_SUMMARY"
