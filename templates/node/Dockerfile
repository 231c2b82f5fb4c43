ARG WATCHDOG_IMAGE=ghcr.io/weir-run/fwatchdog:latest
ARG BASE_IMAGE=node:26-alpine

FROM ${WATCHDOG_IMAGE} AS watchdog
FROM ${BASE_IMAGE}

COPY --from=watchdog /fwatchdog /usr/bin/fwatchdog

ARG ADDITIONAL_PACKAGE=
RUN if [ -n "$ADDITIONAL_PACKAGE" ]; then apk add --no-cache $ADDITIONAL_PACKAGE; fi

WORKDIR /home/app
COPY function/package*.json function/
RUN npm install --omit=dev --prefix function
COPY . .
# The platform may run the function as any user.
RUN chmod -R a+rX .

# A number, because runAsNonRoot of Kubernetes cannot check a name.
USER 12000

ENV NODE_ENV=production
ENV mode=http
ENV handler_restart=true
ENV fprocess="node index.js"
ENV http_port=3000
ENV upstream_url=http://127.0.0.1:3000
ENV prefix_logs=false

EXPOSE 8080
HEALTHCHECK --interval=5s CMD [ -e /tmp/.lock ] || exit 1
STOPSIGNAL SIGTERM
CMD ["fwatchdog"]
