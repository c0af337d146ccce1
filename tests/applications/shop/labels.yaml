# Laid over site.yaml. The network is the agent's flag, so that the agents of other tests ignore the containers.
services:
  web:
    labels: {gossip.service: "shop:8000"}
  agent:
    image: ${IMAGE_PREFIX}-agent
    command: [--docker, "--docker-network=${NETWORK}", --retry-join=haproxy, --retry-interval=1s]
    user: root
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
