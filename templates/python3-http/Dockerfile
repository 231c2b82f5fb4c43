ARG WATCHDOG_IMAGE=ghcr.io/weir-run/fwatchdog:latest
ARG BASE_IMAGE=python:3-alpine

FROM ${WATCHDOG_IMAGE} AS watchdog
FROM ${BASE_IMAGE}

COPY --from=watchdog /fwatchdog /usr/bin/fwatchdog

ARG ADDITIONAL_PACKAGE=
RUN if [ -n "$ADDITIONAL_PACKAGE" ]; then apk add --no-cache $ADDITIONAL_PACKAGE; fi

WORKDIR /home/app
COPY function/requirements.txt function/
RUN if [ -s function/requirements.txt ]; then pip install --no-cache-dir -r function/requirements.txt; fi
COPY . .
# The platform may run the function as any user.
RUN chmod -R a+rX .

# A number, because runAsNonRoot of Kubernetes cannot check a name.
USER 12000

# Otherwise Python buffers what it prints to a pipe.
ENV PYTHONUNBUFFERED=1
ENV mode=http
ENV handler_restart=true
ENV fprocess="python3 index.py"
ENV http_port=5000
ENV upstream_url=http://127.0.0.1:5000

EXPOSE 8080
HEALTHCHECK --interval=5s CMD [ -e /tmp/.lock ] || exit 1
STOPSIGNAL SIGTERM
CMD ["fwatchdog"]
