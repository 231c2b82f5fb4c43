# Like ollama/ollama. At its start, ollama runs a helper that serves HTTP on a random port, and then ends.
FROM python:3.13-slim
COPY --from=ollama / /opt/ollama/
ENV HOME=/tmp OLLAMA_HOST=0.0.0.0:11434 OLLAMA_NO_CLOUD=1
EXPOSE 11434
ENTRYPOINT ["/opt/ollama/bin/ollama"]
CMD ["serve"]
