# The files of a release. release/README.md explains how to make one.
version: 2
project_name: weir
env: [CGO_ENABLED=0]

before:
  hooks: [release/completions.sh]

builds:
  - &program
    id: weir
    main: ./cmd/weir
    binary: weir
    goos: [linux, darwin]
    goarch: [amd64, arm64]
    flags: [-trimpath]
    ldflags: [&link "-s -w -X main.version={{ .Version }} -X main.commit={{ .ShortCommit }}"]
    mod_timestamp: "{{ .CommitTimestamp }}"
  - &fwatchdog {<<: *program, id: fwatchdog, main: ., binary: fwatchdog}
  - {<<: *fwatchdog, id: fwatchdog-classic, binary: fwatchdog-classic, ldflags: [*link, -X main.defaultMode=classic]}
  # Only for the image of the sample function.
  - {<<: *program, id: hello, main: ./testdata/functions/hello, binary: hello, goos: [linux]}
  - {<<: *program, id: slow, main: ./testdata/functions/slow, binary: slow, goos: [linux]}

archives:
  - ids: &programs [weir, fwatchdog, fwatchdog-classic]
    # weir_$(uname -s)_$(uname -m), so that one command installs it on every system.
    name_template: >-
      weir_{{ title .Os }}_{{ if eq .Arch "amd64" }}x86_64{{ else if eq .Os "linux" }}aarch64{{ else }}arm64{{ end }}
    builds_info: {owner: root, group: root, mode: 0755, mtime: "{{ .CommitDate }}"}
    files:
      - {src: LICENSE, info: &text {owner: root, group: root, mode: 0644, mtime: "{{ .CommitDate }}"}}

nfpms:
  - ids: *programs
    formats: [deb, rpm]
    file_name_template: "weir_{{ .Arch }}"
    description: Gateway, autoscaler and async queue for functions
    homepage: https://github.com/weir-run/weir
    maintainer: The weir authors <weir-run@users.noreply.github.com>
    license: MIT
    section: net
    mtime: "{{ .CommitDate }}"
    rpm: {buildhost: weir}
    contents:
      - {src: release/package/weir.service, dst: /usr/lib/systemd/system/weir.service, file_info: *text}
      - {src: release/package/stack.yaml, dst: /etc/weir/stack.yaml, type: config|noreplace, file_info: *text}
      - {src: release/package/weir.env, dst: /etc/weir/weir.env, type: config|noreplace, file_info: {<<: *text, mode: 0600}}
      - {src: LICENSE, dst: /usr/share/doc/weir/copyright, file_info: *text}
      - {src: bin/completions/weir.bash, dst: /usr/share/bash-completion/completions/weir, file_info: *text}
      - {src: bin/completions/weir.zsh, dst: /usr/share/zsh/vendor-completions/_weir, packager: deb, file_info: *text}
      - {src: bin/completions/weir.zsh, dst: /usr/share/zsh/site-functions/_weir, packager: rpm, file_info: *text}
      - {src: bin/completions/weir.fish, dst: /usr/share/fish/vendor_completions.d/weir.fish, file_info: *text}
    scripts:
      postinstall: release/package/postinstall.sh
      preremove: release/package/preremove.sh

sboms:
  - artifacts: archive
    cmd: ../release/sbom.sh # runs in dist/
    args: [$artifact, $document, "{{ .Version }}", "{{ .CommitDate }}"]

checksum: {name_template: checksums.txt}

# The signature of the checksums covers all files. cosign uses the identity of the GitHub workflow.
signs:
  - artifacts: checksum
    cmd: cosign
    signature: ${artifact}.sigstore.json
    args: [sign-blob, --yes, "--bundle=${signature}", "${artifact}"]

snapshot: {version_template: "{{ incpatch .Version }}-dev.g{{ .ShortCommit }}"}

release:
  github: {owner: weir-run, name: weir}
  prerelease: auto
  # The workflow publishes the release after the images and the chart.
  draft: true
  replace_existing_draft: true
