# HAProxy in front of web containers, which are added and removed automatically:
#   docker compose up --build --scale web=5        then http://127.0.0.1:8080
# If no container registry is reachable, run images/bootstrap-base once first.
x-hardened: &hardened
  read_only: true
  tmpfs: [/run]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  networks:
    default:
      aliases: [gossip] # resolves to all containers, so every member is a seed

services:
  haproxy:
    <<: *hardened
    build: {context: ., dockerfile: images/Dockerfile, target: haproxy, network: "${BUILD_NETWORK:-default}"}
    image: ${IMAGE_PREFIX:-gossip}-haproxy
    ports:
      - "127.0.0.1:${HTTP_PORT:-8080}:8080"
      - "127.0.0.1:${PAGE_PORT:-7374}:7374" # the cluster; HAProxy's own statistics are on 8404
      - "127.0.0.1:${STATS_PORT:-8404}:8404"
    volumes: ["haproxy:/run/haproxy"] # with its last configuration it serves at once after a restart
    secrets: [gossip_key]
    environment:
      GOSSIP_HTTP: 0.0.0.0:7374
      GOSSIP_HTTP_AUTH: &password gossip:gossip # public, like the key
      GOSSIP_LB_STATS_BIND: "*:8404"
      GOSSIP_LB_STATS_AUTH: *password

  web:
    <<: *hardened
    build: {context: ., dockerfile: images/Dockerfile, target: web, network: "${BUILD_NETWORK:-default}"}
    image: ${IMAGE_PREFIX:-gossip}-web
    secrets: [gossip_key]

volumes:
  haproxy:

secrets:
  gossip_key:
    # The default key is public, so use it only for trials. docs/howto/compose.md shows how to make a key.
    file: ${GOSSIP_KEY_FILE:-./images/demo.key}
