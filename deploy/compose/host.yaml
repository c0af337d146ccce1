# An application host for balancer.yaml. Add your containers, each with a published port and a label:
#   echo SEED=10.0.0.1 >>.env; docker compose -f host.yaml up -d   # the balancer's address
services:
  web:
    image: ${WEB_IMAGE:-nginx}
    ports: ["${WEB_PORT:-80}"] # any free port of the host
    restart: unless-stopped
    labels: {gossip.service: web}

  agent:
    image: ${IMAGE_PREFIX:-gossip}-agent
    network_mode: host
    user: root # the owner of the engine's socket
    restart: unless-stopped # required: the agent exits when a restarted engine replaces the mounted socket
    volumes: ["${ENGINE_SOCKET:-/var/run/docker.sock}:/var/run/docker.sock"]
    secrets: [gossip_key]
    command: [--docker, --no-leave-on-terminate, "--retry-join=${SEED:?the address of a balancer}"]
    environment:
      GOSSIP_ENCRYPT_FILE: /run/secrets/gossip_key # also for an image whose agent lacks this default
      GOSSIP_RETRY_INTERVAL: 1s
      GOSSIP_BIND: ${ADDRESS:-}
      GOSSIP_NODE_NAME: ${NODE:-}

secrets:
  gossip_key:
    file: ${GOSSIP_KEY_FILE:-./gossip.key}
