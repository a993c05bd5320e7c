options:
  maxmemory:
    type: string
    default: ""
    description: |
      Maximum memory for the data set of each unit: bytes with a unit (512mb, 4gb) or a share of the
      unit's memory (75%). Empty means that the charm chooses: about 60%, but never less than the data
      needs already. 0 means no limit. Applied without a restart.
  maxmemory-policy:
    type: string
    default: noeviction
    description: |
      What happens when `maxmemory` is reached: noeviction (writes are refused), allkeys-lru,
      allkeys-lfu, allkeys-random, volatile-lru, volatile-lfu, volatile-random or volatile-ttl.
      Applied without a restart.
  persistence:
    type: string
    default: aof
    description: |
      How data is stored on disk. `aof`: every write is logged and flushed once a second, so that a power
      cut of all units at once loses at most about a second. `rdb`: only snapshots, which cost less but
      lose more. `none`: data is written only at shutdown, and is lost when no running unit has it any
      more. Applied without a restart.
  failure-detection-seconds:
    type: int
    default: 2
    description: |
      Shortest silence after which the primary is replaced, in seconds; 2 to 300. If only its server is
      silent and its machine answers, the charm waits at least 5 seconds. It also waits longer by itself
      after pauses and slow forks. Raise it if your machines or networks pause for seconds. Applied without
      a restart.
  maxclients:
    type: int
    default: 10000
    description: |
      Maximum number of client connections to each server. Above it, the charm closes the connections that
      were idle for the longest time. The charm and the other units have their own connections. Applied
      without a restart.
  io-threads:
    type: int
    default: 1
    description: |
      Number of threads that each server uses to read from and write to connections, 1 to 128. More than
      one helps only with several cores and thousands of simultaneous requests. A change restarts the
      servers, one unit at a time, and the primary last, after a switchover.
  databases:
    type: int
    default: 16
    description: |
      Number of numbered databases. A lower number is refused while a database above it has keys. A change
      restarts the servers, one unit at a time, and the primary last, after a switchover.
  repl-backlog-size:
    type: string
    default: ""
    description: |
      Memory that each server reserves for replicas that lose their connection, so that they can continue
      where they were instead of copying all data again: bytes with a unit (256mb). Empty means that the
      charm chooses. Multiply the bytes written per second by the longest interruption to survive. It
      counts towards `maxmemory`, and gets at most half of it. Applied without a restart.
  log-level:
    type: string
    default: notice
    description: |
      How much servers and Sentinels write to their logs: debug, verbose, notice or warning.
      Applied without a restart.
  health-port:
    type: int
    default: 0
    description: |
      Port on which each unit reports over HTTP whether its server is the primary or a replica, so that a
      load balancer such as HAProxy can lead clients to it: 1024 to 65535, for example 8008. 0 means that
      no port is opened. Applied without a restart.
  gateway-port:
    type: int
    default: 0
    description: |
      Port on which each unit leads clients to the current primary, so that they need to know nothing of
      Sentinel: 1024 to 65534, for example 6400. The next port does the same for clients with TLS. Related
      applications get this port. 0 means that there is no gateway. Applied without a restart.
  durable-writes:
    type: boolean
    default: false
    description: |
      Whether the gateway holds each reply until a majority of the units has what it reflects, so that no
      failover takes it back. Needs gateway-port and three units. Clients that connect to a server directly
      get no such promise. The status says from when it holds. Applied without a restart.
  metrics-port:
    type: int
    default: 0
    description: |
      Port on which each unit serves metrics for Prometheus: 1024 to 65535, usually 9121. Set it for a
      Prometheus outside of Juju. With 0, the units serve metrics only while cos-agent or metrics-endpoint
      is related, on port 9121. Applied without a restart.
  users:
    type: secret
    description: |
      A secret with users for programs outside of Juju. Each key is a name, each value a line such as
      `password=… role=read-write keys=shop:*`. The role is read-only, read-write (default) or admin. Without
      `keys`, the user may use all keys; `channels` adds patterns of channels. Grant the secret to the
      application. Changes of the option or the secret are applied without a restart; a user that the secret
      no longer has is deleted.
  tls:
    type: boolean
    default: false
    description: |
      Whether clients can connect with TLS. `true` opens port 6380 for TLS next to port 6379 without it, and
      related applications change to TLS. They have to support it, and cannot use Sentinel then. The charm
      issues the certificates. Applied without a restart.
  access-without-password:
    type: boolean
    default: false
    description: |
      Whether the application serves charms that know only the old interface `redis`, which has no passwords.
      While such a charm is related, everybody who can reach port 6379 of a unit can read, change and delete
      all data, also that of other applications. Applied without a restart.
  certificate-extra-sans:
    type: string
    default: ""
    description: |
      More names and addresses by which clients reach the servers with TLS, at most 250, for example
      that of a load balancer. `{unit}` stands for the number of the unit: `valkey-{unit}.example.com`. A
      change renews the certificates without a restart.
  certificate-extra-sans-only:
    type: boolean
    default: false
    description: |
      Whether the units ask a related application for certificates with only the names and addresses in
      `certificate-extra-sans`, without their own. Vault and Let's Encrypt refuse names outside of your
      domains. Clients then have to connect to these names. Applied without a restart.
  tls-client-private-key:
    type: secret
    description: |
      A secret with your own private key for the certificates that a related application issues: its key is
      `private-key`, its value the key in PEM format, or the base64 of that. Grant it to the application.
      Changes of the option or the secret are applied without a restart.
  peer-tls:
    type: boolean
    default: false
    description: |
      Whether the units use TLS among themselves: for replication, Sentinels and the charm itself. Sentinels
      then also accept TLS, on port 26380, and tell all clients the servers' port for TLS, 6380. So clients
      that ask a Sentinel for the primary have to connect to it with TLS. Applied without a restart of the
      servers.
  tls-only:
    type: boolean
    default: false
    description: |
      Whether servers and Sentinels close their ports without TLS, 6379 and 26379. This includes `tls` and
      `peer-tls`. Connections without TLS end, so change your clients first. Applied without a restart of
      the servers.
  system-users:
    type: secret
    description: |
      A secret with your own passwords for the internal users: charmed-operator, charmed-sentinel-valkey,
      charmed-replication, charmed-stats, charmed-sentinel-peers and charmed-sentinel-operator, each
      optional. Grant it to the application. Without it, the charm generates the passwords. Changes of the
      option or the secret are applied without a restart. Removing the option keeps the passwords.
  backup-store:
    type: secret
    description: |
      A secret that describes the store for backups, in place of a relation with an integrator charm. For
      S3, its keys are `endpoint`, `bucket`, `access-key` and `secret-key`, and optionally `path`, `region`
      and `tls-ca-chain`. With the key `provider`, it can also describe a store at `azure` or `gcs`. Grant
      it to the application. Changes of the option or the secret are applied without a restart.
  backup-schedule:
    type: string
    default: 1d
    description: |
      When backups are made once there is a store: an interval (6h, 1d) or a cron expression in UTC
      (`30 2 * * *`). Empty means never. The first backup is made at once, and so is one that was missed.
  backup-keep:
    type: int
    default: 7
    description: |
      Number of scheduled backups that are kept however old they are. The newest verified backup is also
      kept, and so are all that were not made by the schedule.
  backup-keep-days:
    type: int
    default: 7
    description: |
      Number of days for which all scheduled backups are kept, and for which a restore to a point in time
      can go back.
  backup-verify-schedule:
    type: string
    default: 1d
    description: |
      When the newest backup is downloaded and loaded into a throw-away server, to prove that it can be
      restored: an interval or a cron expression in UTC. Empty means never.
  backup-log-seconds:
    type: int
    default: 60
    description: |
      How many seconds of writes the loss of all units may cost, 5 to 3600. With a store and
      `persistence=aof`, the primary's log is copied to the store often enough for that, which also allows
      restores to a point in time. The store receives every write. 0 switches this off.
  pause-after-unit-refresh:
    type: string
    default: none
    description: |
      Where a refresh waits for action `resume-refresh`: after the `first` unit, after `all` units, or
      `none`. On machines this concerns restarts into another Valkey. On Kubernetes it concerns every
      replacement of the pods, and needs `juju trust`.
  server-settings:
    type: string
    default: ""
    description: |
      Further settings of all servers, as lines of valkey.conf or separated by semicolons, for example
      `timeout 300; slowlog-max-len 1024`. A setting that you remove gets its default again. Settings that
      the charm owns are refused with the reason. `loadmodule` and `tcp-backlog` restart the servers, one
      unit at a time; all others are applied without a restart.
  notify-keyspace-events:
    type: string
    default: ""
    description: |
      Which changes of keys the servers publish, as in valkey.conf: for example `Ex` for keys that expire.
      The same as that line in `server-settings`. Applied without a restart.
  write-fence:
    type: boolean
    default: true
    description: |
      Whether a primary refuses writes while too few replicas are connected. Switch it off only for a
      cache: a primary that is cut off then accepts writes for as long as that lasts, and they are lost.
      Applied without a restart.
  client-channels:
    type: string
    default: ""
    description: |
      Further channels for related applications, as a list such as `shop=shop:room:*`. An application needs
      this for each pattern of PSUBSCRIBE that is not the pattern of its keys. Applied without a restart.
  persistence-mode:
    type: string
    default: ""
    description: |
      The name of `persistence` in Canonical's charm: RDB, AOF, RDB+AOF or None. If it is set, it counts.
  aof-appendfsync:
    type: string
    default: ""
    description: |
      How often the log is flushed to disk: always, everysec (the default) or no. The name in Canonical's
      charm for the line `appendfsync` in `server-settings`.
  rdb-save-points:
    type: string
    default: ""
    description: |
      When snapshots are saved: pairs of seconds and changes, such as `900 1 300 100`. The name in
      Canonical's charm for the line `save` in `server-settings`.
