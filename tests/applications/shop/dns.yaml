# The same site without gossip: HAProxy finds the tasks in Swarm's DNS.
version: "3.8"
services:
  web:
    image: shop:1
    entrypoint: [python3, app.py]
    healthcheck:
      test: [CMD, bash, -c, "exec 3<>/dev/tcp/127.0.0.1/8000; printf 'GET /healthz HTTP/1.0\\r\\n\\r\\n' >&3; grep -q 200 <&3"]
      interval: 10s
    deploy:
      replicas: 3
      endpoint_mode: dnsrr
      update_config: {order: start-first, failure_action: rollback}
      rollback_config: {order: start-first}
      restart_policy: {delay: 1s}
  haproxy:
    image: gossip-haproxy
    entrypoint: [haproxy, -W, -db, -f, /dns.cfg]
    healthcheck: {disable: true}
    stop_signal: SIGUSR1
    configs: [dns.cfg]
    ports: [{target: 8080, published: 81, mode: host}]
    deploy:
      mode: global
      endpoint_mode: dnsrr
      placement: {constraints: [node.labels.balancer == true]}
configs:
  dns.cfg: {file: dns.cfg}
