services:
  agent:
    image: ${AGENT_IMAGE}
    command: [--docker, --no-leave-on-terminate, --retry-join=gossip, --retry-interval=1s]
    user: root # the Docker socket belongs to root
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    networks: {default: {aliases: [gossip]}}
