# An app and its database in one image, which has no CMD.
FROM python:3.13-slim
COPY supervisord.conf app.py /
EXPOSE 3000
ENTRYPOINT ["supervisord", "-c", "/supervisord.conf"]
