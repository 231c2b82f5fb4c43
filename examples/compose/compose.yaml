# A web server that runs only while it is used. README.md has the commands.
services:
  app:
    build: .
    entrypoint: [fwatchdog, --]
    # Any HTTP server, on any port but 8080 and 8081: fwatchdog finds it. 0 is a free one.
    command: [python3, -m, http.server, --bind, 127.0.0.1, "0"]
    environment:
      handler_idle_timeout: 30s
      prefix_logs: "false"
      # No load balancer has to notice that the container stops.
      healthcheck_interval: "0"
    ports:
      - 127.0.0.1:8080:8080 # requests
      - 127.0.0.1:8081:8081 # metrics
    healthcheck:
      test: [CMD, fwatchdog, -run-healthcheck] # passes once the server has been ready; does not wake it
      interval: 10s
    restart: unless-stopped
    stop_grace_period: 40s # more than shutdown_timeout + kill_grace
