name: observer
summary: Has the endpoints of Prometheus, Grafana and Loki.
description: Does nothing by itself. Tests read and write its databags.
requires:
  metrics-endpoint:
    interface: prometheus_scrape
  grafana-dashboard:
    interface: grafana_dashboard
provides:
  logging:
    interface: loki_push_api
