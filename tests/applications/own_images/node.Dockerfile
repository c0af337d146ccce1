# As the official image: an entrypoint script on PATH, and the user "node". The server has no signal handler.
FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends nodejs && rm -rf /var/lib/apt/lists/* \
 && useradd --uid 1000 --create-home node
COPY docker-entrypoint.sh server.js /usr/local/bin/
USER node
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["node", "/usr/local/bin/server.js"]
