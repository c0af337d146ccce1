# A site whose web image can be exchanged for one with Serf. It uses no encryption key.
x-member: &member
  read_only: true
  tmpfs: [/run]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  networks:
    default:
      aliases: [gossip]

services:
  haproxy:
    <<: *member
    image: ${IMAGE_PREFIX}-haproxy
    volumes: ["haproxy:/run/haproxy"]
  web:
    <<: *member
    image: ${WEB_IMAGE}

networks:
  default: {internal: true}

volumes:
  haproxy:
