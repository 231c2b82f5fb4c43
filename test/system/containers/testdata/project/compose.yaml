# An app with a database. Both write their data only at SIGTERM, and the app must stop first.
services:
  app:
    image: localhost/base
    command: [python3, /app.py]
    volumes: ["./app.py:/app.py:ro", "sockets:/sockets"]
    ports: ["127.0.0.1:3000:3000"]
    depends_on: [db]
    restart: unless-stopped
  db:
    image: localhost/base
    command: [redis-server, --port, "0", --unixsocket, /sockets/db, --dir, /data, --save, "3600 1000"]
    volumes: ["data:/data", "sockets:/sockets"]
    restart: unless-stopped
volumes:
  data:
  sockets:
