#!/usr/bin/env bash
# Installs the programs that the tests of this directory serve, and runs the tests. Arguments are flags of go test.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. test/support/packages.sh

need django-admin:python3-django /usr/share/tomcat10/bin/catalina.sh:tomcat10 java:default-jre-headless
need python3:python3 php:php-cli
need apache2:apache2-bin nginx:nginx gunicorn:gunicorn busybox:busybox-static
need haproxy:haproxy pg_createcluster:postgresql caddy:caddy redis-server:redis-server
/usr/bin/python3 -c 'import psycopg2, sqlalchemy' 2>/dev/null || need python3-psycopg2:python3-psycopg2 python3-sqlalchemy:python3-sqlalchemy
/usr/bin/python3 -c 'import aiohttp' 2>/dev/null || need python3-aiohttp:python3-aiohttp
need curl:curl openssl:openssl etcd:etcd-server rabbitmq-server:rabbitmq-server amqp-publish:amqp-tools
need "${CHROMIUM:-chromium}:chromium"
make -s test/system/programs/node_modules bin/streamlit/bin/streamlit bin/telegraf/telegraf bin/kubernetes/installed
PROGRAMS=1 CGO_ENABLED=0 go test -trimpath -vet=off -ldflags=-w -count=1 -v -timeout 30m "$@" ./test/system/programs
