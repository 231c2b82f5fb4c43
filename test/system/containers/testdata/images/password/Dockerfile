# Like nginx before Next.js: only nginx asks for a password, and the app listens on PORT, or else on 3000.
FROM nginx
COPY site.conf.template users /etc/nginx/
COPY app.py start.sh /
ENTRYPOINT ["/start.sh"]
CMD ["nginx", "-g", "daemon off;"]
