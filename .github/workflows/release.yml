name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

concurrency: release

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  long-tests:
    uses: ./.github/workflows/nightly.yml

  release:
    needs: [test, long-tests]
    runs-on: ubuntu-24.04 # has buildah, helm and jq
    timeout-minutes: 60
    permissions:
      contents: write # the page of the release
      packages: write # images and chart
      id-token: write # signatures
    defaults:
      run:
        shell: bash -leo pipefail {0} # a login shell finds the programs of micromamba
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          check-latest: true
          cache: false # other workflows could have changed it
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          environment-file: release/environment.yml
      - name: Build the programs and packages, and create a draft of the release
        env:
          GITHUB_TOKEN: ${{ github.token }}
          GORELEASER_CURRENT_TAG: ${{ github.ref_name }} # a release candidate may be the same commit
        run: |
          release/notes.sh "$GITHUB_REF_NAME" >"$RUNNER_TEMP/notes.md"
          goreleaser release --clean --timeout 50m --release-notes "$RUNNER_TEMP/notes.md"
      - name: Build the images and the chart
        run: |
          sudo apt-get update -qq
          sudo DEBIAN_FRONTEND=noninteractive apt-get install -y tzdata tzdata-legacy # the image of weir gets these time zones
          release/oci.sh build
      - name: Push and sign them, and publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          crane auth login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          release/oci.sh push ghcr.io/weir-run >dist/images.txt
          xargs cosign sign --yes <dist/images.txt
          gh release upload "$GITHUB_REF_NAME" dist/images.txt
          gh release edit "$GITHUB_REF_NAME" --draft=false
