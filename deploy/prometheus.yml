# Scrapes one member. Its node.toml needs: [metrics] listen = "127.0.0.1:9464"
global:
  scrape_interval: 15s
scrape_configs:
  - job_name: lepton
    static_configs:
      - targets: ["127.0.0.1:9464"]
rule_files:
  - alerts.yml
