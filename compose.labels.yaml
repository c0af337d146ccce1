# Runs deploy/compose/labels.yaml with this directory's .env and project name:
#   docker compose -f compose.labels.yaml up --build --scale web=3        then http://127.0.0.1:8080
services:
  web: {extends: {file: deploy/compose/labels.yaml, service: web}}
  agent: {extends: {file: deploy/compose/labels.yaml, service: agent}}
  haproxy: {extends: {file: deploy/compose/labels.yaml, service: haproxy}}

volumes:
  haproxy:

secrets:
  gossip_key:
    file: ${GOSSIP_KEY_FILE:-./images/demo.key}
