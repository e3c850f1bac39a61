# Runs the checks that docs/contributing/README.md describes.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
    inputs:
      all:
        description: Run every step, as before a release
        type: boolean

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      # The minimum version of Rust, on the distribution whose packages the steps install.
      image: rust:1.95-bookworm
      # Steps create namespaces and mounts.
      options: --privileged --init
    env:
      XDG_CACHE_HOME: /var/cache/ci
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # Builds are too large for this cache.
      - uses: actions/cache@v4
        with:
          path: |
            /var/cache/ci/graticule/tools
            /var/cache/ci/graticule/passed
          key: ci-${{ github.sha }}
          restore-keys: ci-
      - name: Install the prerequisites
        run: |
          git config --global --add safe.directory '*'
          rustup component add clippy rustfmt
          apt-get update
          apt-get install --yes --no-install-recommends iproute2 jq procps python3-venv
      - run: .ci/run --keep-going ${{ inputs.all && '--all' || '' }}
