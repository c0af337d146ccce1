# Runs deploy/compose/sidecar.yaml with this directory's .env and project name:
#   docker compose -f compose.sidecar.yaml up --build        then http://127.0.0.1:8080
x-agent: &agent
  extends: {file: deploy/compose/sidecar.yaml, service: agent}
  deploy: {replicas: 1}

services:
  haproxy: {extends: {file: deploy/compose/sidecar.yaml, service: haproxy}}
  web-1: {extends: {file: deploy/compose/sidecar.yaml, service: web-1}}
  web-1-agent: {<<: *agent, network_mode: "service:web-1", depends_on: [web-1]}
  web-2: {extends: {file: deploy/compose/sidecar.yaml, service: web-2}}
  web-2-agent: {<<: *agent, network_mode: "service:web-2", depends_on: [web-2]}

volumes:
  haproxy:

secrets:
  gossip_key:
    file: ${GOSSIP_KEY_FILE:-./images/demo.key}
