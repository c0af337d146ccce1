name: Prepare the runner
description: Installs and allows what the tests need, beyond the Makefile's own targets.

runs:
  using: composite
  steps:
    # micromamba fetches the Python interpreter for the Debian packages, and Podman.
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
        init-shell: none
    - name: Put micromamba on the PATH
      run: echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"
      shell: bash

    # The tests fetch newer HAProxy versions and the base images from Debian's archive.
    - name: Install Debian's archive keys
      run: tests/tools/apt_install.sh debian-archive-keyring
      shell: bash

    # Ubuntu restricts unprivileged user namespaces, which the network tests use.
    - name: Allow user namespaces
      run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      shell: bash
