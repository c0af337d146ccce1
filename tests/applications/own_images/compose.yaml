# A load balancer, and the image APP_IMAGE with only the variables that the manual names.
x-member: &member
  networks: {default: {aliases: [gossip]}}
  secrets: [gossip_key]
services:
  haproxy:
    <<: *member
    image: ${IMAGE_PREFIX}-haproxy
    environment: {GOSSIP_ENCRYPT_FILE: /run/secrets/gossip_key}
  app:
    <<: *member
    image: ${APP_IMAGE}
    environment: # a variable without a value is set only if the test sets it
      GOSSIP_ENCRYPT_FILE: /run/secrets/gossip_key
      GOSSIP_RETRY_JOIN: gossip
      GOSSIP_SERVICES:
      GOSSIP_STOP_SIGNAL:
      GOSSIP_LEAVE_TIMEOUT:
secrets:
  gossip_key: {file: ../../../images/demo.key}
