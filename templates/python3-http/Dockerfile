ARG WATCHDOG_IMAGE=ghcr.io/weir-run/fwatchdog:latest
ARG BASE_IMAGE=python:3-alpine

FROM ${WATCHDOG_IMAGE} AS watchdog

FROM ${BASE_IMAGE} AS base
ARG ADDITIONAL_PACKAGE=
RUN if [ -n "$ADDITIONAL_PACKAGE" ]; then apk add --no-cache $ADDITIONAL_PACKAGE; fi

# pip needs no Python files but those of local packages. Without them, an edit does not repeat the installation.
FROM base AS requirements
WORKDIR /home/app
COPY function function
RUN find function -type d \( -exec test -e '{}/pyproject.toml' \; -o -exec test -e '{}/setup.py' \; \) -prune \
    -o -type f \( -name '*.py' -o -name '*.pyc' \) -exec rm '{}' +

FROM base AS packages
WORKDIR /home/app
COPY install-packages.sh .
COPY --from=requirements /home/app/function function
RUN sh install-packages.sh

# pip's files can hold tokens, so only the stages above have them.
FROM base AS sources
WORKDIR /home/app
COPY . .
RUN rm -f function/requirements.txt function/pip.conf function/.netrc
RUN find function -type f \( -path '*requirements*' -o -path '*constraints*' \) \( -name '*.txt' -o -name '*.in' \) \
    -exec grep -q '://[^/ ]*@' '{}' \; -exec rm '{}' \;
# The platform may run the function as any user.
RUN chmod -R a+rX .

FROM base
COPY --from=watchdog /fwatchdog /usr/bin/fwatchdog
WORKDIR /home/app
# A newer package must not be mixed with the files of the base image's version.
COPY --from=packages /home/app/replaced.txt .
RUN if [ -s replaced.txt ]; then pip uninstall --yes -r replaced.txt; fi
COPY --from=packages /home/app/installed /
COPY --from=sources /home/app .
# The base image has no bytecode, and the function cannot write it. Each start would compile these modules again.
RUN python3 -c 'import asyncio, importlib.util, handler_server'

# The user has no entry in /etc/passwd.
ENV HOME=/tmp
ENV USER=app
# A number, because runAsNonRoot of Kubernetes cannot check a name.
USER 12000

# Otherwise Python buffers what it prints to a pipe.
ENV PYTHONUNBUFFERED=1
ENV mode=http
ENV handler_restart=true
ENV fprocess="python3 index.py"
ENV http_port=5000
ENV upstream_url=http://127.0.0.1:5000
# The server reads each body to its end, and keeps it in memory.
ENV upstream_reuse=on
ENV max_body=32Mi

EXPOSE 8080
HEALTHCHECK --interval=5s CMD [ -e /tmp/.lock ] || exit 1
STOPSIGNAL SIGTERM
CMD ["fwatchdog"]
