# The image of weir: gateway and autoscaler, built by `make image-weir`.
# Dockerfile.watchdog explains the build arguments.
ARG GO_IMAGE=docker.io/library/golang:1.27.5-alpine

FROM --platform=${BUILDPLATFORM} ${GO_IMAGE} AS build
ARG GOPROXY=
WORKDIR /src
COPY . .
ARG TARGETOS
ARG TARGETARCH
ARG VERSION=dev
ARG COMMIT=unknown
RUN CGO_ENABLED=0 GOOS="$TARGETOS" GOARCH="$TARGETARCH" go build -trimpath -buildvcs=false \
    -ldflags "-s -w -buildid= -X main.version=$VERSION -X main.commit=$COMMIT" -o /out/weir ./cmd/weir
# Kubernetes passes on only the user of USER. containerd takes the group from this file, or else uses 0.
RUN mkdir /out/etc && echo 'weir:x:65532:65532:weir:/:/sbin/nologin' >/out/etc/passwd
# The time zones that Go builds into weir can be a year old. Without a connection to Alpine's packages, weir uses them.
RUN if command -v apk >/dev/null; then apk add --no-cache tzdata || echo "The image gets Go's time zones, which may be old." >&2; fi; \
    if [ -d /usr/share/zoneinfo ]; then mkdir -p /out/usr/share/zoneinfo && cp -RL /usr/share/zoneinfo/[A-Z]* /out/usr/share/zoneinfo; fi

FROM scratch
ARG VERSION=dev
ARG COMMIT=unknown
LABEL org.opencontainers.image.title="weir" \
      org.opencontainers.image.description="Scales plain Deployments to and from zero: gateway and autoscaler" \
      org.opencontainers.image.source="https://github.com/weir-run/weir" \
      org.opencontainers.image.licenses="MIT" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${COMMIT}"
COPY --from=build /out/ /
USER 65532:65532
EXPOSE 8080 8082
ENTRYPOINT ["/weir"]
