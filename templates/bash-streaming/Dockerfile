ARG WATCHDOG_IMAGE=ghcr.io/weir-run/fwatchdog:latest
ARG BASE_IMAGE=alpine:3

FROM ${WATCHDOG_IMAGE} AS watchdog
FROM ${BASE_IMAGE}

COPY --from=watchdog /fwatchdog /usr/bin/fwatchdog

# Alpine has no time zones, so date and other programs would ignore TZ.
RUN if command -v apk >/dev/null; then apk add --no-cache tzdata || echo "The image gets no time zones." >&2; fi

ARG ADDITIONAL_PACKAGE=
RUN if [ -n "$ADDITIONAL_PACKAGE" ]; then apk add --no-cache $ADDITIONAL_PACKAGE; fi

WORKDIR /home/app
COPY . .
# The platform may run the function as any user.
RUN chmod -R a+rX .

# A number, because runAsNonRoot of Kubernetes cannot check a name.
USER 12000
ENV HOME=/tmp

ENV mode=streaming
ENV fprocess="sh ./index.sh"
ENV content_type=text/plain

EXPOSE 8080
HEALTHCHECK --interval=5s CMD [ -e /tmp/.lock ] || exit 1
STOPSIGNAL SIGTERM
CMD ["fwatchdog"]
