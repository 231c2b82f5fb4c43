# Like gotenberg/gotenberg:8: tini starts the server, and neither runs as root.
FROM python:3.13-slim
COPY gotenberg.py /usr/bin/gotenberg
USER 1001
EXPOSE 3000
ENTRYPOINT ["/usr/bin/tini", "--"]
CMD ["gotenberg"]
