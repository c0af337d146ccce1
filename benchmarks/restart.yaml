# A second balancer without an agent: HAProxy asks the engine's DNS for the web containers.
services:
  haproxy-dns:
    image: ${IMAGE_PREFIX:-gossip}-haproxy
    read_only: true
    entrypoint: [haproxy, -W, -db, -f, /etc/haproxy/dns.cfg]
    healthcheck: {disable: true}
    volumes: ["./tests/e2e/containers/dns.cfg:/etc/haproxy/dns.cfg:ro"]
