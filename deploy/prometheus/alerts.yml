# Alerts for stuck work and its likely causes. A test checks that the service exports every metric used here.
# Adjust the thresholds to your workload.
#
# Nodes that share a database all report the same store metrics, so the rules take the maximum of those.
# Per-node metrics, such as calls and rejected claims, are summed.
groups:
  - name: tessera
    rules:
      - alert: TesseraDown
        expr: absent(tessera_build_info)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: No Tessera service is reporting metrics.
          description: Check the service log, and run `tessera doctor` on its machine to diagnose the store.

      # Fires for any single node, provided that the scrape job has this name.
      - alert: TesseraNodeDown
        expr: up{job=~"tessera.*"} == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is not reporting metrics."
          description: Check its log. Other nodes may be handling its requests in the meantime.

      - alert: TesseraWorkNotClaimed
        expr: max by (job, queue) (tessera_oldest_ready_seconds) > 3600
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A task in queue {{ $labels.queue }} has been ready for {{ $value | humanizeDuration }}."
          description: Check that workers cover the queue's kinds and effect classes, and that it is not paused (`tessera queues list`).

      - alert: TesseraNobodyWorks
        expr: >-
          max by (job, queue) (tessera_oldest_ready_seconds) > 1800
          unless max by (job, queue) (tessera_tasks{state="leased"}) > 0
          unless max by (job, queue) (tessera_queue_paused) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Queue {{ $labels.queue }} has had claimable tasks but no active workers for {{ $value | humanizeDuration }}."

      - alert: TesseraDeadLetters
        expr: max by (job, queue) (delta(tessera_tasks{state="dead"}[15m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "Queue {{ $labels.queue }} has new dead tasks (failed for good)."
          description: "List them with `tessera tasks list --queue {{ $labels.queue }} --state dead`, and requeue those that should run again."

      - alert: TesseraLate
        expr: max by (job, queue) (tessera_late_seconds) > 60
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "Queue {{ $labels.queue }} has had overdue leases or tasks for {{ $value | humanizeDuration }}."
          description: The reaper should process expired leases, retries and park timeouts at least once a minute, but it is not running.

      - alert: TesseraReaperStopped
        expr: max by (job) (tessera_reaped_ago_seconds) > 120
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The reaper has not run for {{ $value | humanizeDuration }}."

      - alert: TesseraLeasesLapse
        expr: sum by (job) (rate(tessera_verbs_total{outcome="stale_lease"}[10m])) > 0.2
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Workers keep losing their leases.
          description: Check that workers send heartbeats at the queue's interval, and that the service is not overloaded.

      - alert: TesseraClaimsSentAway
        expr: sum by (job, why) (rate(tessera_claims_refused_total[5m])) > 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Claims are being rejected ({{ $labels.why }})."
          description: Use long polling (wait_seconds) instead of polling in a tight loop, or claim in batches.

      - alert: TesseraErrors
        expr: sum by (job, verb) (rate(tessera_verbs_total{outcome=~"internal|unavailable"}[5m])) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.verb }} is failing with server errors; see the service log."

      - alert: TesseraDiskSlow
        expr: histogram_quantile(0.9, sum by (job, le) (rate(tessera_sync_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The slowest 10% of disk syncs take at least {{ $value | humanizeDuration }}, which delays every write."

      - alert: TesseraDiskFull
        expr: tessera_disk_free_bytes < 268435456
        for: 1m
        labels: { severity: page }
        annotations:
          summary: The store's disk has less than 256 MiB free. Writes will fail when it is full.

      - alert: TesseraLogLarge
        expr: tessera_wal_bytes > 134217728
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: The write-ahead log is not shrinking. Run `tessera doctor` to find the process that holds it open.

      - alert: TesseraClockBehind
        expr: tessera_clock_behind_seconds > 5
        for: 1m
        labels: { severity: page }
        annotations:
          summary: The system clock is behind the store's clock. Until it is corrected, leases do not expire and delayed tasks do not start.

      - alert: TesseraKeyExpiring
        expr: max by (job) (tessera_keys_expiring) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: An API key that is in use expires soon. Run `tessera keys expiring` to see which, and rotate it.

      - alert: TesseraWakesStuck
        expr: tessera_wake_oldest_pending_seconds > 900
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A wake has been undelivered for {{ $value | humanizeDuration }}. Run `tessera wake doctor` to find out why."

      - alert: TesseraWakeDown
        expr: tessera_wake_up == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The wake service on this machine is not responding.
