# Runs the checks of .ci/run as parallel jobs, with kind as the Kubernetes, and `make test` on macOS.
name: Pull request

on:
  pull_request:
    types: [opened, synchronize, reopened, ready_for_review]
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: pull-request-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: Lint and manual, python: "3.14", targets: lint docs-site}
          - {name: Lowest versions, python: "3.11", targets: lowest}
          - name: Unit and process tests on Python 3.11
            python: "3.11"
            targets: collect test ARGS="unit_engine unit_broker unit_io unit_operator process"
          - {name: Tests on Python 3.14, python: "3.14", targets: test}
          - {name: Fixed long tests, python: "3.14", targets: test-ci}
          - {name: End to end on kind, python: "3.14", targets: e2e-smoke}
    env:
      AUTOMQ_E2E_PLATFORM: kind
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          python: ${{ matrix.python }}
      - run: make ${{ matrix.targets }}

  macos:
    name: Tests on macOS
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          programs: "false"
      # As on a laptop, a missing client skips its tests. With CI=true it would fail them.
      - run: make test CI=false
