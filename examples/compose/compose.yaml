# A web server that runs only while it is used. README.md has the commands.
services:
  app:
    build: .
    entrypoint: [fwatchdog, -wrap, "8000", --] # the server's port
    command: [python3, -m, http.server, --bind, 0.0.0.0, "8000"]
    environment:
      handler_idle_timeout: 30s
      # The server does not take every caller for localhost.
    ports:
      - 127.0.0.1:8080:8080 # requests
      - 127.0.0.1:8081:8081 # metrics
    healthcheck:
      test: [CMD, fwatchdog, -run-healthcheck] # passes once the server has been ready; does not wake it
      interval: 10s
    restart: unless-stopped
    stop_grace_period: 40s # fwatchdog needs up to 36 s
