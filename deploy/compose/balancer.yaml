# The load balancer for a multi-host setup, on port 8080. Requests go to the service `web` unless ROUTES is
# set:
#   ROUTES='*=web,shop.example.com=shop' docker compose -f balancer.yaml up -d
services:
  haproxy:
    image: ${IMAGE_PREFIX:-gossip}-haproxy
    network_mode: host # agents on other hosts reach it at port 7946, by TCP and UDP
    restart: unless-stopped
    read_only: true
    tmpfs: [/run]
    volumes: ["haproxy:/run/haproxy"]
    secrets: [gossip_key]
    environment:
      GOSSIP_ENCRYPT_FILE: /run/secrets/gossip_key
      GOSSIP_BIND: ${ADDRESS:-}
      GOSSIP_RETRY_JOIN: ${SEED:-}
      GOSSIP_LB_LISTEN: ${ADDRESS:-}:8080
      GOSSIP_LB_ROUTES: ${ROUTES:-}
      GOSSIP_LB_HEALTH_CHECK: ${HEALTH_CHECK:-} # such as "GET /health"; otherwise an open port is enough

volumes:
  haproxy:

secrets:
  gossip_key:
    file: ${GOSSIP_KEY_FILE:-./gossip.key}
