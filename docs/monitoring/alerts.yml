# Alert rules for Prometheus. Severity "critical": requests fail, or soon will. "warning": look at it today.
groups:
  - name: ourodb
    rules:
      - alert: OuroNodeDown
        expr: max by (job, member, address, dc, rack) (ouro_member_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.member }} at {{ $labels.address }} is down
          description: Start it. After --heal-after seconds the others give it up and copy its rows.

      - alert: OuroAllDown
        expr: absent(ouro_members)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node tells its metrics

      - alert: OuroLinkBroken
        expr: >
          min by (job, member, address, dc, rack) (ouro_member_up) == 0
          and max by (job, member, address, dc, rack) (ouro_member_up) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Some nodes don't hear node {{ $labels.member }} at {{ $labels.address }}, others do

      - alert: OuroLinkBypassed
        expr: max by (job, member, peer) (ouro_link_broken) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The link from node {{ $labels.member }} to node {{ $labels.peer }} is broken
          description: Messages go through a third node. Check the routes and firewalls between the two peer ports.

      - alert: OuroNodeSlow
        expr: max by (job, member, cause) (ouro_member_slow) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.member }} is much slower than the others ({{ $labels.cause }})
          description: It hands its ranges over until it is well. Check its processor, its network and its disk.

      - alert: OuroVotersWithoutMajority
        expr: max by (job) (ouro_voters_up / ouro_voters) <= 0.5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node reaches most voters, so the schema can't change and no node can join, leave or be healed
          description: Start those that are down; ouro metadata names the voters. If they are lost for good, ouro metadata recover.

      - alert: OuroUnavailable
        expr: sum by (job, verb) (rate(ouro_request_errors_total{error="unavailable"}[5m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Too few copies are up for some requests ({{ $labels.verb }})
          description: ouro status KEYSPACE says how many rows it is about.

      - alert: OuroRequestsFail
        expr: >
          sum by (job, verb) (rate(ouro_request_errors_total{error=~"timeout|failure|server_error"}[5m]))
          / sum by (job, verb) (rate(ouro_request_duration_seconds_count[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanizePercentage }} of requests fail ({{ $labels.verb }})'

      - alert: OuroOverloaded
        expr: sum by (job) (rate(ouro_requests_refused_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The ring is asked for more than it can do, and refuses requests

      - alert: OuroSlow
        expr: >
          histogram_quantile(0.99, sum by (job, verb, le)
          (rate(ouro_request_duration_seconds_bucket{verb=~"read|write"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: One {{ $labels.verb }} in a hundred takes more than {{ $value | humanizeDuration }}

      - alert: OuroRangeWithoutLeader
        expr: sum by (job) (rate(ouro_range_requests_refused_total[5m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Ranges of keyspaces with leaders have none
          description: ouro ranges KEYSPACE shows them. Most copies of each must be up.

      - alert: OuroCopiesDiffer
        expr: sum by (job) (increase(ouro_range_slices_unequal_total[1d])) > 0
        labels: {severity: warning}
        annotations:
          summary: A copy of a range had other rows than most
          description: It has fetched them anew, if most copies are equal. ouro status names the node, whose disk may be failing.

      - alert: OuroReadOnly
        expr: ouro_store_read_only == 1
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} refuses writes: its disk is full, or broken'
          description: ouro tables shows what fills it. DROP, TRUNCATE and DELETE still work on a full disk.

      - alert: OuroDiskFillsUp
        expr: ouro_disk_free_bytes / ouro_disk_bytes < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk free'

      - alert: OuroDamage
        expr: increase(ouro_store_damaged_reads_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} met damage on its disk'
          description: Let another machine, or this one with a new disk, take its place.

      - alert: OuroHintsDropped
        expr: increase(ouro_hints_dropped_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} gave up writes that it kept for a node that is down'
          description: The node's copies are compared with the others' once it is back.

      - alert: OuroCopiesNotCompared
        expr: time() - ouro_copies_compared_time_seconds > 3 * 86400 and ouro_copies_compared_time_seconds > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has copies that were last compared {{ $value | humanizeDuration }} ago'
          description: Deletions take up room until all copies have been compared, for which all have to be up. See ouro status.

      - alert: OuroBackupOverdue
        expr: max by (job) (ouro_backup_overdue) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The schedule of backups is paused, or has had no backup for two intervals
          description: ouro status says how old the last backup is, and what to do.

      - alert: OuroBackupsFail
        expr: max by (job) (ouro_backup_failures) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} scheduled backups have failed in a row'
          description: The cluster keeps trying. ouro status says why the last one failed.

      # A node that is cut off hears nothing of the log, so the youngest age counts.
      - alert: OuroChangeLogStopped
        expr: min by (job) (ouro_backup_log_age_seconds > 0) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The change log lacks the commits of the last {{ $value | humanizeDuration }}'
          description: They would be lost with the cluster. ouro status says why the log has stopped, and what to do.

      - alert: OuroChangeLogLacksBackup
        expr: max by (job) (ouro_backup_log_lacks_backup) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The change log restores nothing, since no backup has succeeded since its start or its last gap
          description: The cluster takes that backup by itself. ouro status says whether it is under way, or why it fails.

      # A node that is cut off hears nothing of the replay, so the smallest lag counts.
      - alert: OuroStandbyLags
        expr: min by (job) (ouro_standby_lag_seconds > 0) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The standby cluster lacks the commits of the last {{ $value | humanizeDuration }}'
          description: Its readers don't see them. ouro status says why, and what to do.

      - alert: OuroStandbyFailing
        expr: max by (job) (ouro_standby_failing) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The standby cluster can't replay the change log
          description: ouro status shows the error. After a gap in the log, the standby has to be restored again.

      - alert: OuroPrimaryFenced
        expr: max by (job) (ouro_standby_fenced) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: This cluster refuses writes, since a promoted standby has taken its target over
          description: Send the clients to the new primary. ouro status shows how to make this cluster its standby.

      - alert: OuroPostgresDown
        expr: max by (job) (ouro_postgres_candidates) > 0 and max by (job) (ouro_postgres_serving) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node runs PostgreSQL
          description: Its clients can't connect. ouro status says why.

      - alert: OuroPostgresServerDown
        expr: min by (job, member, address) (ouro_postgres_server_down) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: PostgreSQL doesn't serve on node {{ $labels.member }} at {{ $labels.address }}
          description: The other servers have to take its clients. ouro status says why.

      - alert: OuroPostgresFull
        expr: rate(ouro_postgres_logins_refused_total{cause="connections"}[3m]) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} refuses logins to PostgreSQL for too many connections'
          description: Shrink the clients' pools, or raise max_connections or the role's limit. See ouro status.

      - alert: OuroPostgresNearlyFull
        expr: ouro_postgres_clients / (ouro_postgres_clients_max > 0) >= 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has {{ $value | humanizePercentage }} of its connections to PostgreSQL in use'

      - alert: OuroPostgresSlotBehind
        expr: max by (job) (ouro_postgres_slot_lag_seconds) > 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A replication slot is {{ $value | humanizeDuration }} behind
          description: Its changes take disk space. Find it in pg_replication_slots, and start its reader or drop it.

      # In the next four rules "for" is longer than the window, so that the brief failures of a restart fire none.
      - alert: OuroPostgresLoginsFail
        expr: >
          rate(ouro_postgres_logins_refused_total{cause!="connections"}[3m]) / ignoring (cause) group_left ()
          (rate(ouro_postgres_logins_total[3m]) + sum without (cause) (rate(ouro_postgres_logins_refused_total[3m])))
          > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of logins to PostgreSQL fail on {{ $labels.instance }} ({{ $labels.cause }})'
          description: The node's log has the errors.

      - alert: OuroPostgresStatementsFail
        expr: >
          sum without (error) (rate(ouro_postgres_errors_total{error=~"resources|limit|connection|system|internal"}[3m]))
          / rate(ouro_postgres_statement_duration_seconds_count[3m]) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanizePercentage }} of statements fail on {{ $labels.instance }}, through no fault of their own'
          description: ouro status names the class of the errors, and the node's log has them.

      - alert: OuroPostgresTransactionsFail
        expr: >
          sum by (job, cause) (rate(ouro_postgres_failures_total{
          cause=~"leader_changed|no_heartbeat|taken_for_dead|check_stalled|no_history|no_majority|no_leader|no_answer|refused"}[3m]))
          / ignoring (cause) group_left sum by (job) (rate(ouro_postgres_transactions_total[3m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The cluster fails {{ $value | humanizePercentage }} of transactions ({{ $labels.cause }})
          description: Most of them get 40001. ouro status names the nodes, whose logs have the details.

      - alert: OuroPostgresErrors
        expr: >
          sum by (job, error) (rate(ouro_postgres_errors_total{error!~"resources|limit|connection|system|internal"}[3m]))
          / ignoring (error) group_left sum by (job) (rate(ouro_postgres_statement_duration_seconds_count[3m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of statements fail ({{ $labels.error }})'
          description: The nodes' logs have the errors, and ouro status the most contended rows.

      - alert: OuroPostgresSlow
        expr: histogram_quantile(0.99, rate(ouro_postgres_statement_duration_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: One statement in a hundred takes more than {{ $value | humanizeDuration }} on {{ $labels.instance }}
          description: The node's web page lists slow statements, and what they wait for.

      - alert: OuroPostgresTempDiskFillsUp
        expr: ouro_postgres_temp_disk_free_bytes / ouro_postgres_temp_disk_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has {{ $value | humanizePercentage }} of the disk of /var/tmp or TMPDIR free'
          description: Without room there, sorts and large transactions fail, and PostgreSQL can't start.

      - alert: OuroCertificateExpiresSoon
        expr: (ouro_certificate_expiry_time_seconds > 0) - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A certificate ({{ $labels.owner }}) on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: ouro status names it. Replace the file; the node needs no restart.

      # Once the certificate has expired, Prometheus can't scrape the node over TLS. So this rule uses the last value.
      - alert: OuroCertificateExpiring
        expr: (last_over_time(ouro_certificate_expiry_time_seconds[6h]) > 0) - time() < 3 * 86400
        labels: {severity: critical}
        annotations:
          summary: A certificate ({{ $labels.owner }}) on {{ $labels.instance }} has {{ $value | humanizeDuration }} left
          description: Every login that verifies it fails from then on. Replace the file; the node needs no restart.

      - alert: OuroPostgresRestarts
        expr: sum by (job) (increase(ouro_postgres_starts_total[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: PostgreSQL has started more than five times in a quarter of an hour
          description: Each start ends all connections. The logs of the nodes say why.

      - alert: OuroClocksDiffer
        expr: abs(ouro_member_clock_ahead_seconds) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clocks of {{ $labels.instance }} and {{ $labels.address }} differ by {{ $value | humanizeDuration }}
          description: Of two writes of a cell the newer one may lose.

      - alert: OuroClocksStepped
        expr: max by (job) (abs(ouro_clock_step_seconds)) > 0
        labels: {severity: warning}
        annotations:
          summary: The clocks have stepped by {{ $value | humanizeDuration }}, and the cluster keeps its own time
          description: If the clocks are wrong, set them right. If they are right now, run ouro clock --accept.

      - alert: OuroTimestampsAhead
        expr: max by (job) (ouro_timestamps_ahead_seconds) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The commit timestamps are {{ $value | humanizeDuration }} ahead of the clocks
          description: The clocks are behind, or were ahead. ouro clock shows the times that a recovery refuses.

      - alert: OuroUpgradeUnfinished
        expr: count by (job) (count by (job, version) (ouro_build_info)) > 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: Nodes have run different versions for a day
