ARG WATCHDOG_IMAGE=ghcr.io/weir-run/fwatchdog:latest
ARG GO_IMAGE=docker.io/library/golang:1.27-alpine
ARG BASE_IMAGE=alpine:3

FROM ${WATCHDOG_IMAGE} AS watchdog

FROM --platform=${BUILDPLATFORM} ${GO_IMAGE} AS build
# Set by the builder to the target platform, but only if they have no default here.
ARG TARGETOS
ARG TARGETARCH
ARG GOPROXY=
WORKDIR /src
COPY . .
# GO_IMAGE may have an older Go than the template asks for. The handler's own go.mod still applies.
RUN version=$(go env GOVERSION) && version=${version#go} && go mod edit -go="${version%%[!0-9.]*}"
# timetzdata adds the time zones, which the base image lacks.
RUN CGO_ENABLED=0 go run -trimpath -exec "env GOOS=$TARGETOS GOARCH=$TARGETARCH" buildhandler.go handler -trimpath -tags timetzdata -ldflags "-s -w"
# Of the handler's files, the image gets only static/, under two paths that share their files. Any user may read them.
RUN mkdir -p function/static app/function && cp -Rl function/static app && cp -Rl function/static app/function && chmod -R a+rX app

FROM ${BASE_IMAGE}
COPY --from=watchdog /fwatchdog /usr/bin/fwatchdog
WORKDIR /home/app
COPY --from=build /src/app .
COPY --from=build /src/handler .

# The user has no entry in /etc/passwd.
ENV HOME=/tmp
ENV USER=app
# A number, because runAsNonRoot of Kubernetes cannot check a name.
USER 12000

ENV mode=http
ENV handler_restart=true
ENV fprocess=./handler
ENV http_port=8082
ENV upstream_url=http://127.0.0.1:8082
ENV prefix_logs=false

EXPOSE 8080
HEALTHCHECK --interval=5s CMD [ -e /tmp/.lock ] || exit 1
STOPSIGNAL SIGTERM
CMD ["fwatchdog"]
