# The chart replaces NAMESPACE/NAME with the job label of the PodMonitor, and RUNBOOKS with the base URL of the runbooks.
groups:
  - name: automq-brokers
    rules:
      - alert: AutoMQClusterDown
        expr: (sum(automq_ready{job="NAMESPACE/NAME"}) or vector(0)) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: No broker of NAMESPACE/NAME is ready
          description: Prometheus sees no broker that is ready. Clients can neither produce nor consume.
          runbook_url: RUNBOOKS/AutoMQClusterDown.md
      - alert: AutoMQBrokerDown
        expr: up{job="NAMESPACE/NAME"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.pod }} is not responding
          description: The pod exists, but Prometheus has been unable to scrape it for three minutes.
          runbook_url: RUNBOOKS/AutoMQBrokerDown.md
      - alert: AutoMQBrokerNotReady
        expr: automq_ready{job="NAMESPACE/NAME"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.pod }} is not ready
          description: The broker responds but does not serve clients. Its /readyz gives the reason.
          runbook_url: RUNBOOKS/AutoMQBrokerNotReady.md
      - alert: AutoMQBrokerFenced
        expr: max by (status) (automq_brokers{job="NAMESPACE/NAME",status=~"FENCED|RESCUING"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Brokers of NAMESPACE/NAME that are {{ $labels.status }}: {{ $value }}"
          description: A fenced broker's partitions are offline until it returns or they are taken over. Its follower takes the copied ones.
          runbook_url: RUNBOOKS/AutoMQBrokerFenced.md
      - alert: AutoMQLoopDelayed
        expr: >-
          histogram_quantile(0.99,
          sum by (le, pod) (rate(automq_loop_delay_seconds_bucket{job="NAMESPACE/NAME"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.pod }} has too little CPU
          description: The 99th percentile of its event loop delay is {{ $value | humanizeDuration }}. Every response is delayed accordingly.
          runbook_url: RUNBOOKS/AutoMQBrokerSaturated.md
      - alert: AutoMQNodeShortOfCpu
        expr: rate(automq_node_cpu_wait_seconds_total{job="NAMESPACE/NAME"}[5m]) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The node of broker {{ $labels.pod }} is short of CPU
          description: The broker waits for a CPU {{ $value | humanizePercentage }} of the time. More brokers on such nodes would not help.
          runbook_url: RUNBOOKS/AutoMQBrokerSaturated.md
      - alert: AutoMQBrokerSaturated
        expr: rate(automq_utilisation_seconds_total{job="NAMESPACE/NAME"}[5m]) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Broker {{ $labels.pod }} is saturated: {{ $labels.resource }}"
          description: Its {{ $labels.resource }} utilisation is {{ $value | humanizePercentage }}; its clients are slowed down.
          runbook_url: RUNBOOKS/AutoMQBrokerSaturated.md
      - alert: AutoMQMemoryLimitReached
        expr: automq_connections_waiting_for_memory{job="NAMESPACE/NAME"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.pod }} has stopped reading from some connections
          description: "Unanswered requests fill queued.max.request.bytes. Waiting connections: {{ $value }}."
          runbook_url: RUNBOOKS/AutoMQMemoryLimitReached.md
      - alert: AutoMQConnectionsRefused
        expr: >-
          sum by (listener, reason) (rate(automq_connections_refused_total{job="NAMESPACE/NAME"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: NAMESPACE/NAME is refusing connections
          description: "Listener {{ $labels.listener }} refuses {{ $value | humanize }} connections per second: {{ $labels.reason }}."
          runbook_url: RUNBOOKS/AutoMQConnectionsRefused.md
      - alert: AutoMQCopyDegraded
        expr: automq_copy_protection{job="NAMESPACE/NAME"} < automq_copy_protection_wanted{job="NAMESPACE/NAME"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The copied partitions of {{ $labels.pod }} are less protected than they should be
          description: The broker has {{ if eq $value 0.0 }}no follower{{ else }}a follower that is not in another zone{{ end }}. One more failure could lose its newest records.
          runbook_url: RUNBOOKS/AutoMQCopyDegraded.md
  - name: automq-log-and-bucket
    rules:
      - alert: AutoMQWalNearlyFull
        expr: automq_wal_used_bytes{job="NAMESPACE/NAME"} / (automq_wal_capacity_bytes{job="NAMESPACE/NAME"} > 0) > 0.6
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The WAL of {{ $labels.pod }} is filling up
          description: The WAL is {{ $value | humanizePercentage }} full. Producers are throttled from 75 %.
          runbook_url: RUNBOOKS/AutoMQWalNearlyFull.md
      - alert: AutoMQProducersSlowed
        expr: automq_backpressure_state{job="NAMESPACE/NAME"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.pod }} is throttling producers
          description: The WAL fills faster than it is uploaded.
          runbook_url: RUNBOOKS/AutoMQWalNearlyFull.md
      - alert: AutoMQWalFull
        expr: automq_backpressure_state{job="NAMESPACE/NAME"} == 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The WAL of {{ $labels.pod }} is full
          description: Producers get REQUEST_TIMED_OUT. Acknowledged records are safe.
          runbook_url: RUNBOOKS/AutoMQWalNearlyFull.md
      - alert: AutoMQUploadStuck
        expr: >-
          min_over_time(automq_upload_lag_bytes{job="NAMESPACE/NAME"}[10m]) > 0
          and increase(automq_upload_rounds_total{job="NAMESPACE/NAME"}[10m]) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Uploads of {{ $labels.pod }} are stuck
          description: Records are waiting, but no upload has finished for 15 minutes.
          runbook_url: RUNBOOKS/AutoMQWalNearlyFull.md
      - alert: AutoMQBucketTrouble
        expr: automq_bucket_trouble{job="NAMESPACE/NAME"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Broker {{ $labels.pod }} cannot use the bucket
          description: The bucket refuses requests or does not respond. With a WAL on disk, producers are served until it is full, or for copied topics until the follower is.
          runbook_url: RUNBOOKS/AutoMQBucketTrouble.md
      - alert: AutoMQBucketErrors
        expr: >-
          sum by (result) (rate(automq_bucket_requests_total{job="NAMESPACE/NAME",result=~"BucketUnavailable|BucketDenied"}[10m]))
          / scalar(sum(rate(automq_bucket_requests_total{job="NAMESPACE/NAME"}[10m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Bucket requests are failing
          description: "{{ $value | humanizePercentage }} of the requests end with {{ $labels.result }}."
          runbook_url: RUNBOOKS/AutoMQBucketErrors.md
      - alert: AutoMQStorageErrors
        expr: increase(automq_storage_errors_total{job="NAMESPACE/NAME"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.pod }} cannot read stored records"
          description: An object is missing or damaged. Consumers that read it get KAFKA_STORAGE_ERROR.
          runbook_url: RUNBOOKS/AutoMQStorageErrors.md
      - alert: AutoMQCleanerBehind
        expr: automq_cleaner_max_delay_seconds{job="NAMESPACE/NAME"} > 3600 or automq_cleaner_uncleanable_partitions{job="NAMESPACE/NAME"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The log cleaner of {{ $labels.pod }} is behind
          description: A compacted partition has been due for over an hour, or its passes fail. Deleted values stay readable.
          runbook_url: RUNBOOKS/AutoMQCleanerBehind.md
      - alert: AutoMQErasureOverdue
        expr: automq_erasure_oldest_age_seconds{job="NAMESPACE/NAME"} > automq_erasure_deadline_seconds{job="NAMESPACE/NAME"} or automq_orphans_held_back_bytes{job="NAMESPACE/NAME"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} has not erased deleted records"
          description: Deleted records are stored beyond automq.erasure.deadline.ms, or orphaned objects are held back.
          runbook_url: RUNBOOKS/AutoMQErasureOverdue.md
      - alert: AutoMQHoldForgotten
        expr: max by (scope) (automq_retention_hold_age_seconds{job="NAMESPACE/NAME"}) > 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A {{ $labels.scope }} has been on hold for more than a day
          description: Retention and compaction are paused since a recovery, so the bucket grows and expired records stay.
          runbook_url: RUNBOOKS/AutoMQHoldForgotten.md
  - name: automq-metadata
    rules:
      - alert: AutoMQNoController
        expr: max(automq_controller_active{job="NAMESPACE/NAME"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: NAMESPACE/NAME has no controller
          description: Clients can produce and consume. Topic and config changes, moves, upload commits and takeovers wait.
          runbook_url: RUNBOOKS/AutoMQNoController.md
      - alert: AutoMQBrokerWithoutController
        expr: >-
          automq_controller_holder{job="NAMESPACE/NAME"} == -1
          and on () max(automq_controller_active{job="NAMESPACE/NAME"}) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.pod }} cannot reach the controller
          description: The broker serves its partitions, but cannot commit uploads.
          runbook_url: RUNBOOKS/AutoMQBrokerWithoutController.md
      - alert: AutoMQControllerSlow
        expr: >-
          sum(rate(automq_controller_commit_seconds_sum{job="NAMESPACE/NAME"}[10m]))
          / sum(rate(automq_controller_commit_seconds_count{job="NAMESPACE/NAME"}[10m])) > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Metadata commits are slow
          description: A commit takes {{ $value | humanizeDuration }} on average, which delays topic changes, moves and takeovers.
          runbook_url: RUNBOOKS/AutoMQControllerSlow.md
      - alert: AutoMQRangesPileUp
        expr: automq_metadata_own_ranges{job="NAMESPACE/NAME"} > 2000000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The objects of {{ $labels.pod }} hold {{ $value | humanize }} ranges
          description: Each million ranges takes 80 MB of memory on every broker.
          runbook_url: RUNBOOKS/AutoMQRangesPileUp.md
      - alert: AutoMQMovesStuck
        expr: min_over_time(automq_moves_waiting{job="NAMESPACE/NAME"}[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Partition moves from {{ $labels.pod }} are stuck
          description: "Partitions waiting to move: {{ $value }}."
          runbook_url: RUNBOOKS/AutoMQMovesStuck.md
      - alert: AutoMQLoadUneven
        expr: max by (goal) (automq_balancer_uneven{job="NAMESPACE/NAME"}) == 1
        for: 30m
        labels: {severity: info}
        annotations:
          summary: The load of NAMESPACE/NAME is uneven
          description: No partition move would meet the balancer goal {{ $labels.goal }}.
          runbook_url: RUNBOOKS/AutoMQLoadUneven.md
      - alert: AutoMQGroupsNotLoaded
        expr: sum by (pod) (automq_group_partitions{job="NAMESPACE/NAME",state!="active"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Broker {{ $labels.pod }} cannot load consumer groups
          description: Partitions of __consumer_offsets cannot be read. Their groups cannot join or commit.
          runbook_url: RUNBOOKS/AutoMQGroupsNotLoaded.md
      - alert: AutoMQShareGroupsNotLoaded
        expr: sum by (pod) (automq_share_state_partitions{job="NAMESPACE/NAME",state!="active"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Broker {{ $labels.pod }} cannot load share groups
          description: Partitions of __share_group_state cannot be read; their share groups cannot store acknowledgements.
          runbook_url: RUNBOOKS/AutoMQGroupsNotLoaded.md
      - alert: AutoMQTransactionsNotLoaded
        expr: sum by (pod) (automq_transaction_partitions{job="NAMESPACE/NAME",state!="active"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Broker {{ $labels.pod }} cannot load transactions
          description: Partitions of __transaction_state cannot be read. Their producers cannot begin or end transactions.
          runbook_url: RUNBOOKS/AutoMQGroupsNotLoaded.md
      - alert: AutoMQLastStableOffsetStuck
        expr: max by (pod) (automq_last_stable_offset_held_seconds{job="NAMESPACE/NAME"}) > 900
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A transaction blocks read_committed consumers on {{ $labels.pod }}
          description: The transaction has been open for longer than the default transaction.max.timeout.ms.
          runbook_url: RUNBOOKS/AutoMQLastStableOffsetStuck.md
      - alert: AutoMQRelayBypassed
        expr: >-
          (sum by (route) (rate(automq_zone_bytes_total{job="NAMESPACE/NAME",route=~"cross_zone|unknown_zone"}[5m]))
          or label_replace(sum(rate(automq_relay_bytes_total{job="NAMESPACE/NAME/relay",path="fallback"}[5m])), "route", "fallback", "", ""))
          > scalar(clamp_min(0.1 * sum(rate(automq_zone_bytes_total{job="NAMESPACE/NAME"}[5m])), 1e6))
          and on () automq_relay_up{job="NAMESPACE/NAME"}
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Client traffic of NAMESPACE/NAME bypasses the relay: {{ $labels.route }}"
          description: "{{ $value | humanize }}B/s go direct although the relay is on. Clients work, but transfer between zones is billed."
          runbook_url: RUNBOOKS/AutoMQRelayBypassed.md
      - alert: AutoMQConsumerLagGrows
        expr: >-
          sum by (group, topic) (clamp_min(
          max by (topic, partition) (automq_partition_end_offset{job="NAMESPACE/NAME"})
          - on (topic, partition) group_right ()
          max by (group, topic, partition) (automq_group_adjusted_offset{job="NAMESPACE/NAME"}
          or automq_group_committed_offset{job="NAMESPACE/NAME"}), 0)) > 10000
          and sum by (group, topic) (clamp_min(
          max by (topic, partition) (automq_partition_end_offset{job="NAMESPACE/NAME"})
          - on (topic, partition) group_right ()
          max by (group, topic, partition) (automq_group_adjusted_offset{job="NAMESPACE/NAME"}
          or automq_group_committed_offset{job="NAMESPACE/NAME"}), 0))
          > 1.2 * sum by (group, topic) (clamp_min(
          max by (topic, partition) (automq_partition_end_offset{job="NAMESPACE/NAME"} offset 15m)
          - on (topic, partition) group_right ()
          max by (group, topic, partition) (automq_group_adjusted_offset{job="NAMESPACE/NAME"} offset 15m
          or automq_group_committed_offset{job="NAMESPACE/NAME"} offset 15m), 0))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.group }} is falling behind on {{ $labels.topic }}
          description: The lag is {{ $value | humanize }} records and has grown over the last 15 minutes.
          runbook_url: RUNBOOKS/AutoMQConsumerLagGrows.md
  - name: automq-links
    rules:
      - alert: AutoMQLinkTopicFailed
        expr: max by (link, reason) (automq_link_failed_topics{job="NAMESPACE/NAME"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Link {{ $labels.link }} has stopped copying topics: {{ $labels.reason }}"
          description: "Failed topics: {{ $value }}. They stay readable and refuse writes. Other topics are still copied."
          runbook_url: RUNBOOKS/AutoMQLinkTopicFailed.md
      - alert: AutoMQLinkSourceUnreachable
        expr: >-
          max by (link) (automq_link_source_reachable{job="NAMESPACE/NAME"}) == 0
          unless max by (link) (automq_link_paused{job="NAMESPACE/NAME"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Link {{ $labels.link }} cannot use its source
          description: The source does not respond, rejects the login, or is another cluster. Nothing is copied or forwarded.
          runbook_url: RUNBOOKS/AutoMQLinkSourceUnreachable.md
      - alert: AutoMQLinkStalled
        expr: max by (link, reason) (automq_link_stalled{job="NAMESPACE/NAME"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A part of link {{ $labels.link }} makes no progress: {{ $labels.reason }}"
          description: The source answers, but records, group offsets, configs or ACLs are not copied, or clients are blocked.
          runbook_url: RUNBOOKS/AutoMQLinkStalled.md
      - alert: AutoMQLinkLagging
        # A first copy is far behind for hours, so the alert is silent while the lag shrinks.
        expr: >-
          max by (link) (automq_link_lag_seconds{job="NAMESPACE/NAME"}) > 300
          unless max by (link) (automq_link_lag_offsets{job="NAMESPACE/NAME"})
          < max by (link) (automq_link_lag_offsets{job="NAMESPACE/NAME"} offset 10m)
          unless max by (link) (automq_link_paused{job="NAMESPACE/NAME"}) == 1
          unless max by (link) (automq_link_source_reachable{job="NAMESPACE/NAME"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Link {{ $labels.link }} is not catching up
          description: The copy is {{ $value | humanizeDuration }} behind the source. A failover would lose these records.
          runbook_url: RUNBOOKS/AutoMQLinkLagging.md
      - alert: AutoMQLinkNearRetention
        expr: max by (link) (automq_link_lag_retention_ratio{job="NAMESPACE/NAME"}) > 0.5
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The source of link {{ $labels.link }} may soon delete records that were not copied
          description: The lag of a topic is {{ $value | humanizePercentage }} of its retention at the source.
          runbook_url: RUNBOOKS/AutoMQLinkNearRetention.md
      - alert: AutoMQLinkStrayWrites
        expr: max by (link) (automq_link_stray_offsets{job="NAMESPACE/NAME"}) > 0
        labels: {severity: critical}
        annotations:
          summary: The source of link {{ $labels.link }} has records beyond the cut-over
          description: "Offsets that only the source has: {{ $value }}. Consumers of this cluster will never read them."
          runbook_url: RUNBOOKS/AutoMQLinkStrayWrites.md
  - name: automq-tables
    rules:
      - alert: AutoMQTableHalted
        expr: max by (topic) (automq_table_halted{job="NAMESPACE/NAME/tables"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The table of topic {{ $labels.topic }} has halted
          description: It gets no rows until the cause is fixed. Other tables continue.
          runbook_url: RUNBOOKS/AutoMQTableHalted.md
      - alert: AutoMQTableNotCommitting
        expr: >-
          (max by (topic) (automq_table_behind_seconds{job="NAMESPACE/NAME/tables"})
          > 2 * max by (topic) (automq_table_commit_interval_seconds{job="NAMESPACE/NAME/tables"})
          or max by (topic) (automq_table_waiting{job="NAMESPACE/NAME/tables"}) == 1)
          unless max by (topic) (automq_table_halted{job="NAMESPACE/NAME/tables"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The table of topic {{ $labels.topic }} is not committing
          description: It waits for a broker, the registry, the catalog or the warehouse, or has missed two commit intervals.
          runbook_url: RUNBOOKS/AutoMQTableNotCommitting.md
      - alert: AutoMQTableLagGrows
        # The lag drops at each commit, so the rule compares its minimums. A commit interval is at most one hour.
        expr: >-
          min by (topic) (min_over_time(automq_table_lag_records{job="NAMESPACE/NAME/tables"}[1h]))
          > min by (topic) (min_over_time(automq_table_lag_records{job="NAMESPACE/NAME/tables"}[1h] offset 1h)) + 1000000
          and max by (topic) (increase(automq_table_commits_total{job="NAMESPACE/NAME/tables"}[1h])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The table of topic {{ $labels.topic }} is falling behind
          description: The worker commits, but the lag has stayed above {{ $value | humanize }} records for an hour, and grows.
          runbook_url: RUNBOOKS/AutoMQTableNotCommitting.md
      - alert: AutoMQTableBadRows
        expr: >-
          sum by (topic) (increase(automq_table_bad_rows_total{job="NAMESPACE/NAME/tables"}[2h]))
          > 0.01 * sum by (topic) (increase(automq_table_rows_total{job="NAMESPACE/NAME/tables"}[2h]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The table of topic {{ $labels.topic }} gets bad rows
          description: More than 1 % of the rows of the last two hours have only an error and raw bytes.
          runbook_url: RUNBOOKS/AutoMQTableBadRows.md
      - alert: AutoMQTableNearRetention
        expr: max by (topic) (automq_table_retention_ratio{job="NAMESPACE/NAME/tables"}) >= 0.7
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Retention may soon delete records of {{ $labels.topic }} that are not in its table
          description: The oldest record that the table lacks is at {{ $value | humanizePercentage }} of the topic's retention.
          runbook_url: RUNBOOKS/AutoMQTableNearRetention.md
      - alert: AutoMQTableWorkerDisconnected
        expr: max(automq_table_worker_connected{job="NAMESPACE/NAME/tables"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The table worker of NAMESPACE/NAME cannot use the brokers
          description: The worker runs, but the brokers do not respond or refuse its login. No table gets new rows.
          runbook_url: RUNBOOKS/AutoMQTableWorkerDown.md
