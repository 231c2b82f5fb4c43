# check=skip=SecretsUsedInArgOrEnv

ARG WATCHDOG_IMAGE=ghcr.io/weir-run/fwatchdog:latest
ARG BASE_IMAGE=node:26-alpine

FROM ${WATCHDOG_IMAGE} AS watchdog

FROM ${BASE_IMAGE} AS base
ARG ADDITIONAL_PACKAGE=
RUN if [ -n "$ADDITIONAL_PACKAGE" ]; then apk add --no-cache $ADDITIONAL_PACKAGE; fi

# Tokens stay in the next two stages, which are not part of the image.
FROM base AS sources
WORKDIR /home/app
COPY . .
RUN node split.js && sh finish.sh

FROM base AS packages
WORKDIR /home/app
COPY finish.sh .
COPY --from=sources /home/install function
# For ${NPM_TOKEN} in .npmrc.
ARG NPM_TOKEN
RUN npm install --omit=dev --no-audit --no-fund --prefix function && sh finish.sh

FROM base
COPY --from=watchdog /fwatchdog /usr/bin/fwatchdog
# Without this entry, os.userInfo() throws.
WORKDIR /etc
RUN echo app:x:12000:0::/tmp:/sbin/nologin >>passwd
WORKDIR /home/app
COPY --from=packages /home/app/function function
COPY --from=sources /home/app .

# A number, because runAsNonRoot of Kubernetes cannot check a name.
USER 12000
ENV HOME=/tmp

ENV NODE_ENV=production
ENV mode=http
ENV handler_restart=true
ENV fprocess="node index.js"
ENV http_port=3000
ENV upstream_url=http://127.0.0.1:3000
ENV prefix_logs=false
# The server reads each body to its end.
ENV upstream_reuse=on
# Parsed JSON can need twenty times its size. This much fits into 256 MiB.
ENV max_body=8Mi

EXPOSE 8080
HEALTHCHECK --interval=5s CMD [ -e /tmp/.lock ] || exit 1
STOPSIGNAL SIGTERM
CMD ["fwatchdog"]
