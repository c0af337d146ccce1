# One agent advertises every container that has the label gossip.service. The images need no changes:
#   docker compose -f compose.labels.yaml up --build --scale web=3        then http://127.0.0.1:8080
x-member: &member
  restart: unless-stopped
  networks: {default: {aliases: [gossip]}} # where members look for others
  secrets: [gossip_key]

services:
  web:
    image: python:3.11-slim-bookworm # any image
    command: [python3, -m, http.server, "8000"]
    labels: {gossip.service: "web:8000", gossip.network: default}
    stop_grace_period: 3s # it ignores SIGTERM, and answers until HAProxy has let go of it

  agent:
    <<: *member
    build: {context: ../.., dockerfile: images/Dockerfile, target: agent, network: "${BUILD_NETWORK:-default}"}
    image: ${IMAGE_PREFIX:-gossip}-agent
    command: [--docker, --node=engine, --no-leave-on-terminate]
    user: root # the owner of the engine's socket
    # If Docker restarts and replaces this socket, the agent exits. Its restart mounts the new socket.
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]

  haproxy:
    <<: *member
    build: {context: ../.., dockerfile: images/Dockerfile, target: haproxy, network: "${BUILD_NETWORK:-default}"}
    image: ${IMAGE_PREFIX:-gossip}-haproxy
    ports: ["127.0.0.1:${HTTP_PORT:-8080}:8080"]
    tmpfs: [/run]
    volumes: ["haproxy:/run/haproxy"]

volumes:
  haproxy:

secrets:
  gossip_key:
    file: ${GOSSIP_KEY_FILE:-../../images/demo.key}
