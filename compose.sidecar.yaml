# A demo. For your own application, copy examples/sidecar instead.
# Runs deploy/compose/sidecar.yaml with this directory's .env and project name:
#   docker compose -f compose.sidecar.yaml up --build        then http://127.0.0.1:8080
x-agent: &agent
  extends: {file: deploy/compose/sidecar.yaml, service: agent}
  deploy: {replicas: 1}

services:
  haproxy: {extends: {file: deploy/compose/sidecar.yaml, service: haproxy}}
  web-1: {extends: {file: deploy/compose/sidecar.yaml, service: web-1}}
  web-1-agent:
    <<: *agent
    image: ${IMAGE_PREFIX:-gossip}-agent-1
    environment: {GOSSIP_SERVICES: "web=${SUBNET:-10.213.1}.11:8000"}
    depends_on: [web-1]
  web-2: {extends: {file: deploy/compose/sidecar.yaml, service: web-2}}
  web-2-agent:
    <<: *agent
    image: ${IMAGE_PREFIX:-gossip}-agent-2
    environment: {GOSSIP_SERVICES: "web=${SUBNET:-10.213.1}.12:8000"}
    depends_on: [web-2]

networks:
  default:
    ipam: {config: [{subnet: "${SUBNET:-10.213.1}.0/24", ip_range: "${SUBNET:-10.213.1}.128/25"}]}

volumes:
  haproxy:

secrets:
  gossip_key:
    file: ${GOSSIP_KEY_FILE:-./images/demo.key}
