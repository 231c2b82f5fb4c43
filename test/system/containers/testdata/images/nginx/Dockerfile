# Like Docker Hub's nginx: an entrypoint script fills templates, and SIGQUIT stops the server.
FROM python:3.13-slim
ENV PATH=/usr/sbin:/usr/bin GREETING=template
RUN mkdir -p /run && echo 'nobody:x:65534:65534::/:' >/etc/passwd && echo 'nogroup:x:65534:' >/etc/group
COPY nginx.conf site.conf.template /etc/nginx/
COPY docker-entrypoint.sh /
STOPSIGNAL SIGQUIT
EXPOSE 80
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["nginx", "-g", "daemon off;"]
