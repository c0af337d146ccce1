# The site of test_update.py.
services:
  haproxy:
    image: ${IMAGE_PREFIX}-haproxy
    environment: {GOSSIP_LB_BACKEND: shop, GOSSIP_LB_HEALTH_CHECK: /healthz, GOSSIP_RETRY_JOIN: ""}
  web:
    image: ${SHOP_IMAGE}
    environment: {GOSSIP_SERVICES: shop=8000, GOSSIP_TAGS: "", GOSSIP_RETRY_JOIN: haproxy, GOSSIP_RETRY_INTERVAL: 1s}
    restart: unless-stopped
  without-shell:
    image: ${IMAGE_PREFIX}-shop-bare
