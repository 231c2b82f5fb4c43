# Like Ghost: the entrypoint prepares a volume as root, and then becomes another user.
FROM python:3.13-slim
ENV PATH=/usr/sbin:/usr/bin
COPY server.py /
COPY docker-entrypoint.sh /usr/bin/
EXPOSE 2368
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["python", "/server.py"]
