# Scrapes every agent that has the `http` setting. The DNS name `gossip` resolves to all agents.
global:
  scrape_interval: 5s # so that failing requests raise an alert within 15 s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: gossip
    basic_auth: {username: gossip, password: gossip} # as in compose.yaml; agents without a password ignore it
    dns_sd_configs:
      - {names: [gossip], type: A, port: 7374, refresh_interval: 15s}
