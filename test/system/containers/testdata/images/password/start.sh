#!/bin/sh
python /app.py &
until python -c "import socket; socket.create_connection(('127.0.0.1', ${PORT:-3000}))" 2>/dev/null; do sleep 0.1; done
exec /docker-entrypoint.sh "$@"
