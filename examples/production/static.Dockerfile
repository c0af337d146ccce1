FROM debian:bookworm-slim
# Health checks would fill the access log, which nothing rotates.
RUN apt-get update && apt-get install -y nginx && ln -sf /dev/null /var/log/nginx/access.log
COPY --from=gossip-agent /opt/gossip /opt/gossip
CMD ["/opt/gossip/bin/gossip", "run", "--", "nginx", "-g", "daemon off;"]
