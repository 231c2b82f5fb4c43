#!/bin/sh
set -e
if [ "$1" = nginx ]; then
  envsubst "\$GREETING" </etc/nginx/site.conf.template >/etc/nginx/conf.d/site.conf
  echo '{"setup":"done"}'
fi
exec "$@"
