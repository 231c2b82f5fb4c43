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
RUN CGO_ENABLED=0 go run -trimpath -exec "env GOOS=$TARGETOS GOARCH=$TARGETARCH" buildhandler.go handler -trimpath -ldflags "-s -w"

FROM ${BASE_IMAGE}
COPY --from=watchdog /fwatchdog /usr/bin/fwatchdog
WORKDIR /home/app
COPY --from=build /src/handler .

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
