# Dependabot does not read the default of an ARG, so it watches GO_IMAGE here. Nothing builds this file.
# Copy each update to Dockerfile and Dockerfile.watchdog; TestDependabotWatchesGoImage fails until then.
FROM docker.io/library/golang:1.27.5-alpine
