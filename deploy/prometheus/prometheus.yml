# Scrapes a service on the same machine that was started with TESSERA_METRICS_PORT=9464, which needs no API key.
# From another machine, scrape /metrics on the service's main port with an admin key:
#
#   authorization: { credentials_file: /etc/prometheus/tessera.key }
# List all nodes of one database as targets of one job. The dashboard and the alert rules rely on that.
scrape_configs:
  - job_name: tessera
    scrape_interval: 15s
    static_configs:
      - targets: ["127.0.0.1:9464"]

rule_files:
  - alerts.yml
