name: valkey
display-name: Valkey
summary: Highly available Valkey with automatic failover.
description: |
  Runs Valkey, the in-memory data store, as a highly available service, with a Sentinel next to each
  server. One unit is the primary and accepts writes; the others are its replicas. If the primary fails,
  the Sentinels promote a replica automatically. Scaling, restarts, upgrades and switchovers go one unit
  at a time and never lose acknowledged writes.

  Deploy at least three units: with one or two, there is no automatic failover.
maintainers:
  - The valkey-operator authors

peers:
  valkey-peers:
    interface: valkey_peers

provides:
  valkey-client:
    interface: valkey_client
  redis:
    interface: redis
  cos-agent:
    interface: cos_agent
  metrics-endpoint:
    interface: prometheus_scrape
  grafana-dashboard:
    interface: grafana_dashboard

requires:
  certificate-transfer:
    interface: certificate_transfer
    optional: true
  client-certificates:
    interface: tls-certificates
    limit: 1
    optional: true
  s3-credentials:
    interface: s3
    limit: 1
    optional: true
  azure-credentials:
    interface: azure_storage
    limit: 1
    optional: true
  gcs-credentials:
    interface: gcs
    limit: 1
    optional: true
  logging:
    interface: loki_push_api
    optional: true

storage:
  data:
    type: filesystem
    description: >-
      The data set and the state of Sentinel. If you keep it when you remove a unit, you can add a unit
      with the same data later.
    minimum-size: 1G
    location: /var/lib/charmed-valkey

# This is the metadata of the charm for machines, because Juju refuses a charm with containers there.
# kubernetes.yaml has the keys that differ on Kubernetes; `scripts/metadata kubernetes` prints the result.
resources:
  valkey-server:
    type: file
    filename: valkey-server.bin
    description: >-
      Valkey, for machines without access to the distribution's packages or to use your own version: a .deb
      package, a tar archive of packages or of a build, or the program valkey-server itself. With an empty
      file, the charm installs the distribution's package.

assumes:
  - juju >= 3.6
