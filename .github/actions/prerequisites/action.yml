name: prerequisites
description: Installs what CONTRIBUTING.md lists, in a Debian 12 container with rustup
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v4
      with:
        node-version: 22
    - uses: actions/setup-go@v5
      with:
        go-version: stable
        cache: false
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        rustup toolchain install
        .ci/prerequisites.sh
        # Rootless containers need user namespaces, which an Ubuntu host restricts.
        sysctl --ignore --write kernel.apparmor_restrict_unprivileged_userns=0
