# A pod is ready before Juju has put the charm into it, so a rolling update would go on at once. This check fails until
# the charm replaces it. It has to run before the first probe of Kubernetes.
summary: not ready until the charm says so
checks:
  server:
    override: replace
    level: ready
    period: 250ms
    threshold: 1
    exec:
      command: /bin/sh -c false
