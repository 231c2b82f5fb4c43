# Like Node-RED or Gradio: a page has many scripts, calls an API, and keeps a stream open.
FROM python:3.13-slim
COPY app.py index.html /
EXPOSE 1880
CMD ["python", "/app.py"]
