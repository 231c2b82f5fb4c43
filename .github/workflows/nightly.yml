name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  vulncheck:
    name: make vulncheck
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          check-latest: true # as in a release, because the standard library is checked too
      - run: make vulncheck

  test:
    name: make ${{ matrix.target }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - {target: e2e, deps: e2e-deps}
          - {target: e2e-nodes, deps: e2e-smoke-deps}
          - {target: cluster-test, deps: e2e-smoke-deps}
          - {target: soak, deps: e2e-smoke-deps} # for the API server
          - {target: faults, deps: e2e-smoke-deps}
          - {target: bench-functions, deps: e2e-smoke-deps}
          - {target: fuzz}
          - {target: test-cgroup2}
          - {target: test-containers}
          - {target: test-interop}
          - {target: test-programs}
          - {target: test-node}
          - {target: test-oldest-nats}
          - {target: test, go: stable} # the newest release
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: ${{ matrix.go || '1.27' }}
          check-latest: true
          cache: false # the tests run as root, with another cache
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      - name: Install packages
        run: sudo env "PATH=$PATH" .ci/setup
      - name: Install the Kubernetes node
        if: matrix.deps
        run: sudo env "PATH=$PATH" make ${{ matrix.deps }}
      - name: Run the tests
        run: sudo env "PATH=$PATH" CI=true make ${{ matrix.target }}
