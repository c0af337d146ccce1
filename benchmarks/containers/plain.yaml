# Runs only the application. The agent in its image is not started.
services:
  web:
    entrypoint: [python3, /srv/app/app.py]
    healthcheck: {disable: true}
    labels: {gossip.service: "web:8000", gossip.network: default}
