# A production site on one host. README.md has its commands.
x-member: &member
  restart: unless-stopped
  secrets: [gossip_key]
  group_add: ["1000"] # may read the key
  logging: {driver: local} # rotates the log

services:
  web:
    <<: *member
    build: .
    image: shop:${RELEASE:?write RELEASE=1 into .env}
    environment:
      GOSSIP_SERVICES: web=8000
      GOSSIP_LABEL: ${COMPOSE_PROJECT_NAME}
      GOSSIP_LEAVE_TIMEOUT: 15s # 5 s for the files of the last pages, then the requests in flight
    stop_grace_period: 30s # the drain, then your shutdown
    deploy: {replicas: 3}

  static:
    <<: *member
    build: {context: ., dockerfile: static.Dockerfile}
    environment:
      GOSSIP_SERVICES: static=80
      GOSSIP_LABEL: ${COMPOSE_PROJECT_NAME}
    volumes: ["static:/var/www/html/static"] # the files of all releases

  haproxy:
    <<: *member
    image: gossip-haproxy
    environment:
      GOSSIP_LABEL: ${COMPOSE_PROJECT_NAME}
    ports: ["80:8080", "443:8443"]
    volumes: ["./lb:/etc/gossip:ro", "haproxy:/run/haproxy"] # the settings, and the certificates
    networks: {default: {aliases: [gossip]}} # agents join through this name

volumes: {haproxy: , static: }
secrets: {gossip_key: {file: ./gossip.key}}
