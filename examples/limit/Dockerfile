FROM python:3.13-slim
COPY --from=ghcr.io/weir-run/fwatchdog /fwatchdog /usr/bin/fwatchdog
COPY server.py /
USER 12000
ENV max_inflight=2 max_queue=5
ENTRYPOINT ["fwatchdog", "-wrap", "3000", "--"]
CMD ["python", "/server.py"]
