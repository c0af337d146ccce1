# The web image with real Serf in place of our agent.
ARG WEB
FROM ${WEB}
USER 0
RUN apt-get update && apt-get install -y --no-install-recommends serf && rm -rf /var/lib/apt/lists/*
COPY run /usr/local/bin/
USER 1000:1000
HEALTHCHECK NONE
ENTRYPOINT ["run"]
