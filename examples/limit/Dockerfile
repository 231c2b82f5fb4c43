FROM python:3.13-slim
COPY --from=ghcr.io/weir-run/fwatchdog /fwatchdog /usr/bin/fwatchdog
COPY server.py /
USER 12000
ENTRYPOINT ["fwatchdog", "-wrap", "3000", "--"]
CMD ["python", "/server.py"]
