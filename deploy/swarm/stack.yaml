# docker swarm init; head -c 32 /dev/urandom | base64 | docker secret create gossip_key -
# docker node update --label-add balancer=true NODE     port 8080 answers on nodes with this label only
# docker stack deploy -c deploy/swarm/stack.yaml site
# The images must be in a registry that every node can reach, or present on every node.
version: "3.8"

x-agent: &agent
  read_only: true
  cap_drop: [ALL]
  stop_grace_period: 15s
  volumes: [&run {type: tmpfs, target: /run}]
  secrets: [{source: gossip_key, uid: "1000", gid: "1000", mode: 0400}]
  environment:
    GOSSIP_ENCRYPT_FILE: /run/secrets/gossip_key
  # The images use the DNS name `gossip` as their seed. That name exists only in this network. An agent
  # advertises the address from which it reaches its seeds, so it chooses this network even if its service has
  # others.
  networks: {gossip: {aliases: [gossip]}}

services:
  web:
    <<: *agent
    image: ${WEB_IMAGE:-gossip-web}
    deploy:
      replicas: 5
      endpoint_mode: dnsrr # names resolve to all tasks, not to a virtual address
      update_config: {order: start-first, parallelism: 1, delay: 5s, failure_action: rollback}
      restart_policy: {delay: 1s}

  haproxy:
    <<: *agent
    image: ${HAPROXY_IMAGE:-gossip-haproxy}
    volumes: [*run, "haproxy:/run/haproxy"]
    ports:
      - {target: 8080, published: 8080, mode: host}
    deploy:
      mode: global
      endpoint_mode: dnsrr
      placement: {constraints: [node.labels.balancer == true]}
      # A node's port is closed while its load balancer is replaced. Put two such nodes behind your DNS name
      # or address.
      update_config: {order: stop-first, parallelism: 1, delay: 10s}
      restart_policy: {delay: 1s}

networks:
  gossip:
    driver: overlay
    # Allow ESP (IP protocol 50) between the nodes. Otherwise, members on other nodes never appear.
    driver_opts: {encrypted: "true"}

volumes:
  haproxy:

secrets:
  gossip_key: {external: true}
