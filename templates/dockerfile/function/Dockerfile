ARG WATCHDOG_IMAGE=ghcr.io/weir-run/fwatchdog:latest
ARG BASE_IMAGE=alpine:3

FROM ${WATCHDOG_IMAGE} AS watchdog
FROM ${BASE_IMAGE}

COPY --from=watchdog /fwatchdog /usr/bin/fwatchdog

# Alpine has no time zones, so date and other programs would ignore TZ.
RUN if command -v apk >/dev/null; then apk add --no-cache tzdata || echo "The image gets no time zones." >&2; fi

WORKDIR /home/app

# A number, because runAsNonRoot of Kubernetes cannot check a name.
USER 12000
ENV HOME=/tmp

ENV mode=classic
# Any program that reads standard input: "sha512sum", "wc -l", "./my-program".
ENV fprocess=cat

EXPOSE 8080
HEALTHCHECK --interval=5s CMD [ -e /tmp/.lock ] || exit 1
STOPSIGNAL SIGTERM
CMD ["fwatchdog"]
