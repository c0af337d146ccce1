# Copy this file to start your own site with sidecars.
# Two containers of an unchanged image, each with an agent as its sidecar. docs/howto/containers.md has the commands.
x-web: &web
  image: ${WEB_IMAGE:?write your image into .env}
  restart: unless-stopped

x-member: &member
  restart: unless-stopped
  secrets: [gossip_key]
  networks: {default: {aliases: [gossip]}} # agents join through this name

x-agent: &agent
  <<: *member
  image: gossip-agent
  stop_grace_period: 30s

x-drain: &drain
  GOSSIP_LEAVE_TIMEOUT: 15s # 5 s for the files of the last pages, then the requests in flight

# An agent advertises a fixed address, and does not share its application's network. Docker tries only once to restart
# a container into another container's network, so such a sidecar can stay down after a reboot.
services:
  web-1:
    <<: *web
    networks: {default: {ipv4_address: "${SUBNET:-10.213.0}.11"}}
  web-1-agent:
    <<: *agent
    environment: {<<: *drain, GOSSIP_SERVICES: "web=${SUBNET:-10.213.0}.11:${WEB_PORT:-8000}"}
    depends_on: [web-1] # so that Compose stops the agent first

  web-2:
    <<: *web
    networks: {default: {ipv4_address: "${SUBNET:-10.213.0}.12"}}
  web-2-agent:
    <<: *agent
    environment: {<<: *drain, GOSSIP_SERVICES: "web=${SUBNET:-10.213.0}.12:${WEB_PORT:-8000}"}
    depends_on: [web-2]

  haproxy:
    <<: *member
    image: gossip-haproxy
    ports: ["80:8080", "443:8443"]
    volumes: ["./lb:/etc/gossip:ro", "haproxy:/run/haproxy"] # the settings, and the certificates

networks:
  default: # Docker assigns only the upper half, so the fixed addresses stay free
    ipam: {config: [{subnet: "${SUBNET:-10.213.0}.0/24", ip_range: "${SUBNET:-10.213.0}.128/25"}]}

volumes: {haproxy: }
secrets: {gossip_key: {file: ./gossip.key}}
