ARG GO_IMAGE=docker.io/library/golang:1.27-alpine
ARG BASE_IMAGE=alpine:3

FROM --platform=${BUILDPLATFORM} ${GO_IMAGE} AS build
# Set by the builder to the target platform, but only if they have no default here.
ARG TARGETOS
ARG TARGETARCH
ARG GOPROXY=
WORKDIR /src
COPY . .
RUN CGO_ENABLED=0 go run -trimpath -exec "env GOOS=$TARGETOS GOARCH=$TARGETARCH" buildhandler.go handler -trimpath -ldflags "-s -w"

FROM ${BASE_IMAGE}
WORKDIR /home/app
COPY --from=build /src/handler /usr/bin/fwatchdog

# A number, because runAsNonRoot of Kubernetes cannot check a name.
USER 12000

EXPOSE 8080
HEALTHCHECK --interval=5s CMD [ -e /tmp/.lock ] || exit 1
STOPSIGNAL SIGTERM
CMD ["fwatchdog"]
