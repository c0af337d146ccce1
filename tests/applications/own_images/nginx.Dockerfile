# As the official image: a master that runs as root, an entrypoint script, and SIGQUIT for a graceful stop.
FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends nginx-light && rm -rf /var/lib/apt/lists/*
COPY docker-entrypoint.sh /
COPY nginx.conf /etc/nginx/
STOPSIGNAL SIGQUIT
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["nginx", "-g", "daemon off;"]
