# Dependabot does not read the default of an ARG, so it watches GO_IMAGE here. Nothing builds this file.
# Copy each update to Dockerfile and Dockerfile.watchdog; TestDependabotWatchesGoImage fails until then.
FROM docker.io/library/golang:1.26.9-alpine@sha256:3082400e369fa24d5fc60bca20edab3f6d604e0c5a690ec66b295eff4dd87ade
