# Runs every area of `make test-full` once a day, `make test` on the quick build, and the simulation with fresh seeds.
# tests/areas.ini defines the areas.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  areas:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: |
          names=$(python3 scripts/test --list-areas | jq --raw-input --null-input --compact-output '[inputs]')
          echo "names=$names" >>"$GITHUB_OUTPUT"

  test:
    needs: areas
    strategy:
      fail-fast: false
      matrix:
        area: ${{ fromJSON(needs.areas.outputs.names) }}
    runs-on: ubuntu-24.04
    # The tests install Debian's packages, and mount file systems and create namespaces as root.
    container:
      image: rust:1-bookworm
      options: --privileged --init --volume /dev:/dev
    timeout-minutes: 90
    env:
      AREA: ${{ matrix.area }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The upgrade tests build an earlier release from the history.
          fetch-depth: 0
      - name: Install Java and Maven
        run: scripts/apt-install default-jdk-headless maven
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/clients/libraries/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Test
        run: |
          # The runner's user owns the clone, and the scripts read it as root.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          make test-full AREA="$AREA" TEST_FLAGS=--strict

  # .ci/run uses only the release build.
  quick-build:
    runs-on: ubuntu-24.04
    container:
      image: rust:1-bookworm
      options: --privileged --init --volume /dev:/dev
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Test
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          make test TEST_FLAGS=--strict

  simulate:
    strategy:
      fail-fast: false
      matrix:
        target: [simulate, planted-faults]
    runs-on: ubuntu-24.04
    container:
      image: rust:1-bookworm
      options: --shm-size 4g
    timeout-minutes: 180
    env:
      GOAL: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Simulate
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          make "$GOAL" SEED="$(date +%s)" SIMULATE="--time 2h --coverage"
