# Adds Prometheus and Grafana to compose.yaml. Run this from the root of the repository:
#   docker compose -f compose.yaml -f deploy/monitoring/compose.yaml up --build --scale web=5
# Grafana is at http://127.0.0.1:3000, and the load balancer's dashboard is at http://127.0.0.1:7374.
services:
  web:
    environment: {GOSSIP_HTTP: "0.0.0.0:7374"}

  prometheus:
    image: prom/prometheus:v2.53.2
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./deploy/monitoring/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro

  grafana:
    image: grafana/grafana:11.1.4
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/gossip/dashboard.json
    volumes:
      - ./deploy/monitoring/dashboard.json:/etc/grafana/gossip/dashboard.json:ro
      - ./deploy/monitoring/datasource.yml:/etc/grafana/provisioning/datasources/gossip.yml:ro
