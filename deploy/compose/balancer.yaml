# The load balancer for hosts with host.yaml. It reads lb/lb.toml and the certificates in lb/, if they exist.
#   HTTP_PORT=80 docker compose -f balancer.yaml up -d
services:
  haproxy:
    image: ${IMAGE_PREFIX:-gossip}-haproxy
    network_mode: host # agents on other hosts reach it at port 7946, by TCP and UDP
    # Ports below 1024 of the host need a capability that Docker gives only to root. setpriv hands it to user 1000.
    user: root
    entrypoint: setpriv --reuid 1000 --regid 1000 --clear-groups --inh-caps +net_bind_service --ambient-caps +net_bind_service init
    command: haproxy -W -db -S /run/haproxy/master.sock,mode,600 -f /run/haproxy/haproxy.cfg
    restart: unless-stopped
    read_only: true
    tmpfs: [/run]
    volumes: ["./lb:/etc/gossip:ro", "haproxy:/run/haproxy"]
    secrets: [gossip_key]
    environment:
      GOSSIP_ENCRYPT_FILE: /run/secrets/gossip_key # also for an image whose agent lacks this default
      GOSSIP_BIND: ${ADDRESS:-}
      GOSSIP_RETRY_JOIN: ${SEED:-}
      GOSSIP_LB_CONFIG: ${LB_CONFIG:-} # only for a settings file other than /etc/gossip/lb.toml
      GOSSIP_LB_LISTEN: ${ADDRESS:-}:${HTTP_PORT:-8080}
      GOSSIP_LB_WAIT_FOR_SERVER: ${WAIT_FOR_SERVER:-} # such as 60s, if a restart takes longer than 15 s
      GOSSIP_LB_ROUTES: ${ROUTES:-} # such as "*=web,shop.example.com=shop"
      GOSSIP_LB_HEALTH_CHECK: ${HEALTH_CHECK:-} # such as "GET /health"; otherwise an open port is enough

volumes:
  haproxy:

secrets:
  gossip_key:
    file: ${GOSSIP_KEY_FILE:-./gossip.key}
