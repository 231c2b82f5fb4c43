#!/bin/sh
set -e
chown 1000 /data
echo '{"setup":"done"}'
exec gosu 1000:1000 "$@"
