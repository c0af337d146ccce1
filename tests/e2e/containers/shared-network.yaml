# With compose.yaml: sidecars that share their application's network, as in the recipe up to 0.8.0.
x-web: &web
  image: ${IMAGE_PREFIX}-web
  entrypoint: [python3, /srv/app/app.py]
  healthcheck: {disable: true}

x-agent: &agent
  image: ${IMAGE_PREFIX}-agent
  restart: unless-stopped
  secrets: [gossip_key]
  environment: {GOSSIP_TAGS: "role=backend,port=8000"}

services:
  web-1: *web
  web-1-agent: {<<: *agent, network_mode: "service:web-1"}
  web-2: *web
  web-2-agent: {<<: *agent, network_mode: "service:web-2"}
