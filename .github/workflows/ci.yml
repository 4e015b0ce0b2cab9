name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # .ci/run installs Debian packages, so it runs as root on Debian.
    container:
      # The oldest Rust that Cargo.toml allows.
      image: rust:1.100-bookworm
      # The tests create network namespaces, mounts and chroots.
      options: --privileged --init --shm-size 16g
    steps:
      - uses: actions/checkout@v4
        with:
          # .ci/released builds the previous release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Prepare git and Rust
        # The clone belongs to the runner's user, not to root.
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - run: .ci/run all
