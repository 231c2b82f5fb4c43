ARG GO_IMAGE=docker.io/library/golang:1.27-alpine
ARG BASE_IMAGE=alpine:3

FROM --platform=${BUILDPLATFORM} ${GO_IMAGE} AS build
# Set by the builder to the target platform, but only if they have no default here.
ARG TARGETOS
ARG TARGETARCH
ARG GOPROXY=
WORKDIR /src
COPY . .
# timetzdata adds the time zones, which the base image lacks.
RUN CGO_ENABLED=0 go run -trimpath -exec "env GOOS=$TARGETOS GOARCH=$TARGETARCH" buildhandler.go handler -trimpath -tags timetzdata -ldflags "-s -w"
# Of the handler's files, the image gets only static/, under two paths that share their files. Any user may read them.
RUN mkdir -p function/static app/function && cp -Rl function/static app && cp -Rl function/static app/function && chmod -R a+rX app

FROM ${BASE_IMAGE}
WORKDIR /home/app
COPY --from=build /src/app .
COPY --from=build /src/handler /usr/bin/fwatchdog

# The user has no entry in /etc/passwd.
ENV HOME=/tmp
ENV USER=app
# A number, because runAsNonRoot of Kubernetes cannot check a name.
USER 12000

EXPOSE 8080
HEALTHCHECK --interval=5s CMD [ -e /tmp/.lock ] || exit 1
STOPSIGNAL SIGTERM
CMD ["fwatchdog"]
