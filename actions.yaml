switchover:
  description: |
    Moves the primary to another unit without losing acknowledged writes. Clients are delayed by some
    milliseconds. The action is refused, with the reason, if a switchover is not safe now.
  params:
    target:
      type: string
      pattern: "^[a-z][a-z0-9-]*/[0-9]+$"
      description: >-
        Unit that becomes the primary, for example valkey/1. Default: the most up-to-date replica.
    format: &format
      type: string
      enum: [table, json]
      default: table
      description: "Output format: table for people, json for programs."
  additionalProperties: false

show-topology:
  description: |
    Shows the primary, the lag of each replica in bytes and seconds, the view of each Sentinel, how many
    more units may fail, whether writes are durable, each gateway, the newest backup, when certificates
    end, and problems that need attention.
  params:
    format: *format
  additionalProperties: false

verify:
  description: |
    Checks the servers and Sentinels of all units and reports OK, DEGRADED or FAIL with the reasons.
    The action fails if the result is FAIL.
  params:
    format: *format
  additionalProperties: false

status-detail:
  description: |
    Shows everything behind this unit's status: what works, what the unit waits for, what the charm would
    do next, what was refused to programs lately, and what you can do.
  params:
    recompute:
      type: boolean
      default: false
      description: Has no effect, because the details are always current. Canonical's charm has this parameter.
    format: *format
  additionalProperties: false

pre-check:
  description: |
    Reports whether an operation on this unit is safe now and, if not, why. Changes nothing.
  params:
    operation:
      type: string
      enum: [switchover, remove, restart]
      default: switchover
      description: >-
        Operation to check: switchover (away from this unit), remove (this unit) or restart (this unit's
        server).
    format: *format
  additionalProperties: false

pre-refresh-check:
  description: |
    Reports whether a refresh is safe now and, if not, why. Also lists the order in which units would
    restart, if they have to, and the command that goes back. Changes nothing. The action fails if a
    refresh is not safe.
  params:
    format: *format
  additionalProperties: false

resume-refresh:
  description: |
    Goes on with a refresh that option `pause-after-unit-refresh` has paused. On machines, run it on the
    unit that the status names.
  params:
    check-health-of-refreshed-units:
      type: boolean
      default: true
      description: With false, the next unit goes even if others are missing. That can stop writes.
    format: *format
  additionalProperties: false

force-refresh-start:
  description: |
    Lets the next unit of a refresh go although other units are missing, which can stop writes. On machines,
    run it on that unit.
  params:
    run-pre-refresh-checks:
      type: boolean
      default: true
      description: Set it to false to go on. With true, the action only says what the refresh waits for.
    check-compatibility:
      type: boolean
      default: true
      description: Has to stay true, because an older Valkey cannot read the data of a newer one.
    check-workload-container:
      type: boolean
      default: true
      description: Has no effect, because this charm accepts any image. Other charms have this parameter.
    format: *format
  additionalProperties: false

failover-history:
  description: |
    Lists the latest changes of the primary that this unit knows of: when, from which unit to which,
    planned or not, how long writes were interrupted, and what may have been lost.
  params:
    format: *format
  additionalProperties: false

import-data:
  description: |
    Copies the data of another Valkey or Redis server, or of its files, into this application. Runs on the
    primary, and changes nothing on the other server. Your current data stays unchanged until the copy is
    complete; then the copy replaces it in one step. First stop the programs that write to the other server,
    or add `follow`. Give one of `host`, `file` and `object`.
  params:
    host:
      type: string
      description: Address or name of the other server. With `sentinel`, up to 16 of its Sentinels, separated by commas.
    port:
      type: integer
      minimum: 1
      maximum: 65535
      default: 6379
      description: Port of the other server.
    sentinel:
      type: string
      description: Name under which the Sentinels in `host` know the other server, such as `mymaster`.
    sentinel-port:
      type: integer
      minimum: 1
      maximum: 65535
      default: 26379
      description: Port of those Sentinels.
    tls:
      type: boolean
      default: false
      description: Connect with TLS. Without `tls-ca-chain` in the secret, the authorities of the system count.
    tls-any-name:
      type: boolean
      default: false
      description: Connect with TLS, and accept a certificate from `tls-ca-chain` whatever its names are.
    secret:
      type: string
      description: >-
        URI of a secret with the key `password` and, as needed, `username`, `sentinel-password`,
        `sentinel-username`, `tls-ca-chain`, `tls-certificate` and `tls-key`. Grant the secret to the
        application. Without a secret, the action connects without a login.
    follow:
      type: boolean
      default: false
      description: >-
        Copy in the background and then follow the other server's writes, until complete-import or
        cancel-import. Clients of this application get the error NOPERM meanwhile.
    file:
      type: string
      description: >-
        Path on this unit of a snapshot such as /tmp/dump.rdb, of an append-only file, or of a folder
        `appendonlydir` with its manifest.
    object:
      type: string
      description: As `file`, in the bucket of the store for backups, with its folders.
    replace:
      type: boolean
      default: false
      description: Replace the existing data of this application. A snapshot of it is kept on the storage.
    allow-missing-writes:
      type: boolean
      default: false
      description: >-
        Import even if the other server accepts writes, some of which will then be missing. Useful for a
        trial run.
    format: *format
  additionalProperties: false

complete-import:
  description: |
    Ends an import with `follow`, once the programs that write to the other server have stopped. Runs on the
    primary. Applies the last write, compares the numbers of keys and a sample, and lets clients in. If the
    other server still accepts writes, the action fails and the import goes on.
  params:
    force:
      type: boolean
      default: false
      description: >-
        Open the copy as it is, without asking the other server. For a server that is gone, or an import that
        has stopped. The result says up to when the copy has all writes.
    format: *format
  additionalProperties: false

cancel-import:
  description: |
    Gives up an import with `follow`: deletes what it has copied, and lets clients in. Runs on the primary. A
    complete copy is preserved on the storage first, because it may be the last one.
  params:
    force:
      type: boolean
      default: false
      description: Delete the copy without preserving it.
    format: *format
  additionalProperties: false

create-backup:
  description: |
    Copies a snapshot of all data from a replica to the store, and returns the id of the backup. A large
    backup goes on after the action has ended; list-backups shows its progress.
  params:
    wait: &wait
      type: integer
      minimum: 0
      maximum: 86400
      default: 10
      description: >-
        Seconds to wait for the end. The work goes on afterwards. No hook of this unit runs while the
        action waits.
    format: *format
  additionalProperties: false

list-backups:
  description: |
    Lists the backups in the store and when they were verified, the times that can be restored, and the
    progress or result of the last backup, drill or restore that was requested from this unit. The newest
    backups come first; a long list says how many are left out.
  params:
    path: &path
      type: string
      description: "Folder in the same bucket, for example that of another application. Default: its own."
    before:
      type: string
      description: List only backups that are older than this one, to continue a list.
    output:
      type: string
      enum: [table, json]
      description: Also return the list in the result `backups`, as Canonical's charm does.
    format: *format
  additionalProperties: false

verify-backup:
  description: |
    Loads a backup into a throw-away server, compares its checksum and number of keys, and records the
    result. Says whether a restore would need `in-place`. The application's data does not change.
  params:
    backup-id:
      type: string
      description: "Backup to verify. Default: the newest."
    wait: *wait
    format: *format
  additionalProperties: false

delete-backup:
  description: |
    Deletes a backup from the store. This cannot be undone. The times that can be restored stay the same.
  params:
    backup-id:
      type: string
      description: Backup to delete.
    source:
      type: string
      description: >-
        Required for a backup that this application did not make: its source, as list-backups names it, or
        `unknown` if it has none.
    format: *format
  required: [backup-id]
  additionalProperties: false

restore:
  description: |
    Replaces all data with a backup or with its state at a point in time. Runs on any unit. The action
    checks everything and backs up the present data first. Clients keep using the present data until the
    restored data replaces it in one step, so the servers need memory for both, unless you add `in-place`.
    Users and passwords stay.
  params:
    backup-id:
      type: string
      description: Backup to restore, or `latest`.
    restore-to-time:
      type: string
      description: >-
        Instead of a backup: the last second whose writes are kept, for example 2026-12-17T10:15:00Z, or
        `latest` for everything that the store has.
    source:
      type: string
      description: Whose log to use, as list-backups names it, if several applications have used the folder.
    in-place:
      type: boolean
      default: false
      description: >-
        Delete the present data after backing it up, so that memory for one data set is enough. Clients
        get the error NOPERM until the restore has ended. After an interruption, the previous data comes back.
    path: *path
    wait: *wait
    format: *format
  additionalProperties: false

rotate-client-passwords:
  description: |
    Gives the users of related applications new passwords. The applications get them through Juju. The
    previous password stays valid until the next change, so that no client is locked out.
  params:
    application:
      type: string
      description: "Application that gets a new password. Default: all related applications."
    format: *format
  additionalProperties: false

get-ca-certificate:
  description: |
    Prints the certificate that clients need to check the servers' certificates, in PEM format. It exists
    after TLS was switched on for the first time.
  params:
    format: *format
  additionalProperties: false

confirm-data-source:
  description: |
    Chooses the unit whose data the application continues with, if some units are missing after a full
    outage and may have newer data. This gives up everything that only the missing units have, so try to
    bring them back first. Also lets a new application continue with the storage of a removed one. Refused
    unless the application waits for this decision.
  params:
    unit:
      type: string
      pattern: "^[a-z][a-z0-9-]*/[0-9]+$"
      description: Unit whose data the application continues with, for example valkey/1.
    empty:
      type: boolean
      default: false
      description: >-
        Start with an empty database on a unit without data, although the newest data is on storage that no
        unit has. Use this only if that storage is lost.
    format: *format
  required: [unit]
  additionalProperties: false

create-support-bundle:
  description: |
    Writes one text file on this unit with its status, the topology, options, settings and the ends of the
    logs, for a report of a problem. It contains no passwords, keys or values, but addresses and names of users.
  params:
    format: *format
  additionalProperties: false
