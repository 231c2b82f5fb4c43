# Like an app for a platform that assigns PORT. The image has no ENTRYPOINT.
FROM python:3.13-slim
COPY app.py /
EXPOSE 8000
CMD exec python -m uvicorn --host 0.0.0.0 --port "${PORT:-8000}" --lifespan off app:app
