# The agent runs as a sidecar container, next to a web server whose image does not include the agent:
#   docker compose -f compose.sidecar.yaml up --build        in the root of the repository
# The agent shares the web server's network namespace. Each web server therefore needs its own pair of
# services, and --scale does not work.
x-hardened: &hardened
  read_only: true
  tmpfs: [/run]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped

x-web: &web
  <<: *hardened
  build: {context: ../.., dockerfile: images/Dockerfile, target: web, network: "${BUILD_NETWORK:-default}"}
  image: ${IMAGE_PREFIX:-gossip}-web
  # An example. Any image without an agent works here.
  entrypoint: [python3, /srv/app/app.py]
  healthcheck: {disable: true}
  networks:
    default:
      aliases: [gossip]

x-agent: &agent
  <<: *hardened
  build: {context: ../.., dockerfile: images/Dockerfile, target: agent, network: "${BUILD_NETWORK:-default}"}
  image: ${IMAGE_PREFIX:-gossip}-agent
  secrets: [gossip_key]
  environment:
    GOSSIP_TAGS: role=backend,port=8000

services:
  haproxy:
    <<: *hardened
    build: {context: ../.., dockerfile: images/Dockerfile, target: haproxy, network: "${BUILD_NETWORK:-default}"}
    image: ${IMAGE_PREFIX:-gossip}-haproxy
    networks:
      default:
        aliases: [gossip]
    ports: ["127.0.0.1:${HTTP_PORT:-8080}:8080"]
    volumes: ["haproxy:/run/haproxy"]
    environment: {GOSSIP_LB_WAIT_FOR_SERVER: 30s}
    secrets: [gossip_key]

  agent: # only for compose.sidecar.yaml: Compose 1.29 cannot extend a service that depends on another one
    <<: *agent
    deploy: {replicas: 0}

  web-1: *web
  web-1-agent:
    <<: *agent
    network_mode: service:web-1
    depends_on: [web-1]

  web-2: *web
  web-2-agent:
    <<: *agent
    network_mode: service:web-2
    depends_on: [web-2]

volumes:
  haproxy:

secrets:
  gossip_key:
    file: ${GOSSIP_KEY_FILE:-../../images/demo.key}
