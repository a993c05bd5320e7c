# The two rules that the Canonical Observability Stack expects from every charm. It restricts them to the application;
# in another Prometheus they would apply to all targets.
groups:
  - name: HostHealth
    rules:
      - alert: HostDown
        expr: up < 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.juju_unit }}."
          description: Check the machine, and that no other program uses the port of the metrics.
          runbook: docs/reference/alerts.md#hostdown

      - alert: HostMetricsMissing
        expr: absent(up)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus gets nothing about {{ $labels.juju_application }}."
          description: Check the machines, the collectors and their relations.
          runbook: docs/reference/alerts.md#hostmetricsmissing
