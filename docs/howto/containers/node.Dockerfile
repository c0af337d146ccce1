FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends nodejs && rm -rf /var/lib/apt/lists/*
CMD ["node", "-e", "require('http').createServer((_, answer) => answer.end('hello from node\\n')).listen(8000)"]

USER root
RUN apt-get update && apt-get install -y --no-install-recommends python3 s6 && rm -rf /var/lib/apt/lists/* && chmod 1777 /run
COPY --from=gossip-agent /opt/gossip /opt/gossip
ENV PATH=/opt/gossip/bin:$PATH PORT=8000 GOSSIP_SERVICES=web=8000 GOSSIP_RETRY_JOIN=gossip GOSSIP_RETRY_INTERVAL=1s
ENTRYPOINT ["init"]
STOPSIGNAL SIGTERM
USER 1000
