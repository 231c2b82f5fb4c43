# For your own image, keep the COPY. `make image` builds the image of fwatchdog.
FROM python:3.13-slim
COPY --from=ghcr.io/weir-run/fwatchdog /fwatchdog /usr/bin/fwatchdog
WORKDIR /srv
RUN echo '<h1>Awake</h1>' >index.html
USER 12000
