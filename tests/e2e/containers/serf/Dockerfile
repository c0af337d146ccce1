# The web image with real Serf in place of our agent.
ARG WEB
FROM ${WEB}
USER 0
RUN apt-get update && apt-get install -y --no-install-recommends serf && rm -rf /var/lib/apt/lists/*
COPY run /opt/gossip/s6/agent/run
USER 1000:1000
