# NAMESPACE/NAME becomes the PodMonitor's, which is the label job of the brokers' series; RUNBOOKS the place of the pages.
groups:
  - name: automq-brokers
    rules:
      - alert: AutoMQClusterDown
        expr: (sum(automq_ready{job="NAMESPACE/NAME"}) or vector(0)) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: No broker of NAMESPACE/NAME serves
          description: Prometheus sees no broker that is ready. Clients can neither produce nor consume.
          runbook_url: RUNBOOKS/AutoMQClusterDown.md
      - alert: AutoMQBrokerDown
        expr: up{job="NAMESPACE/NAME"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.pod }} does not answer
          description: Its pod is there and its admin page has not answered Prometheus for three minutes.
          runbook_url: RUNBOOKS/AutoMQBrokerDown.md
      - alert: AutoMQBrokerNotReady
        expr: automq_ready{job="NAMESPACE/NAME"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.pod }} is not ready
          description: It answers and does not serve; its /readyz says why.
          runbook_url: RUNBOOKS/AutoMQBrokerNotReady.md
      - alert: AutoMQBrokerFenced
        expr: max by (status) (automq_brokers{job="NAMESPACE/NAME",status=~"FENCED|RESCUING"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Brokers of NAMESPACE/NAME that are {{ $labels.status }}: {{ $value }}"
          description: The partitions that such a broker has open are served by no broker until it is back or its log is drained.
          runbook_url: RUNBOOKS/AutoMQBrokerFenced.md
      - alert: AutoMQLoopDelayed
        expr: >-
          histogram_quantile(0.99,
          sum by (le, pod) (rate(automq_loop_delay_seconds_bucket{job="NAMESPACE/NAME"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.pod }} has too little CPU
          description: One turn of its loop in a hundred is {{ $value | humanizeDuration }} late; every answer waits as long.
          runbook_url: RUNBOOKS/AutoMQLoopDelayed.md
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
          summary: Broker {{ $labels.pod }} leaves connections unread
          description: "Unanswered requests hold all of queued.max.request.bytes; connections that wait: {{ $value }}."
          runbook_url: RUNBOOKS/AutoMQMemoryLimitReached.md
      - alert: AutoMQConnectionsRefused
        expr: >-
          sum by (listener, reason) (rate(automq_connections_refused_total{job="NAMESPACE/NAME"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Connections to NAMESPACE/NAME are turned away
          description: "{{ $value | humanize }} a second at listener {{ $labels.listener }}: {{ $labels.reason }}."
          runbook_url: RUNBOOKS/AutoMQConnectionsRefused.md
  - name: automq-log-and-bucket
    rules:
      - alert: AutoMQWalNearlyFull
        expr: automq_wal_used_bytes{job="NAMESPACE/NAME"} / (automq_wal_capacity_bytes{job="NAMESPACE/NAME"} > 0) > 0.6
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The write-ahead log of {{ $labels.pod }} fills
          description: "{{ $value | humanizePercentage }} are used; from 75 % on producers are slowed."
          runbook_url: RUNBOOKS/AutoMQWalNearlyFull.md
      - alert: AutoMQProducersSlowed
        expr: automq_backpressure_state{job="NAMESPACE/NAME"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Producers at {{ $labels.pod }} are slowed
          description: The write-ahead log fills faster than it is uploaded.
          runbook_url: RUNBOOKS/AutoMQProducersSlowed.md
      - alert: AutoMQWalFull
        expr: automq_backpressure_state{job="NAMESPACE/NAME"} == 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The write-ahead log of {{ $labels.pod }} is full
          description: Producers get REQUEST_TIMED_OUT. What was acknowledged is safe.
          runbook_url: RUNBOOKS/AutoMQWalFull.md
      - alert: AutoMQUploadStuck
        expr: >-
          min_over_time(automq_upload_lag_bytes{job="NAMESPACE/NAME"}[10m]) > 0
          and increase(automq_upload_rounds_total{job="NAMESPACE/NAME"}[10m]) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.pod }} uploads nothing"
          description: No upload was finished for 15 minutes although records wait for one.
          runbook_url: RUNBOOKS/AutoMQUploadStuck.md
      - alert: AutoMQBucketTrouble
        expr: automq_bucket_trouble{job="NAMESPACE/NAME"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The bucket does not work for {{ $labels.pod }}
          description: It refuses or does not answer. Producers are served until the write-ahead log is full.
          runbook_url: RUNBOOKS/AutoMQBucketTrouble.md
      - alert: AutoMQBucketErrors
        expr: >-
          sum by (result) (rate(automq_bucket_requests_total{job="NAMESPACE/NAME",result=~"BucketUnavailable|BucketDenied"}[10m]))
          / scalar(sum(rate(automq_bucket_requests_total{job="NAMESPACE/NAME"}[10m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Calls of the bucket fail
          description: "{{ $value | humanizePercentage }} of the calls end with {{ $labels.result }}."
          runbook_url: RUNBOOKS/AutoMQBucketErrors.md
      - alert: AutoMQStorageErrors
        expr: increase(automq_storage_errors_total{job="NAMESPACE/NAME"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.pod }} cannot read stored records"
          description: An object that the metadata reference is missing or damaged; its readers get KAFKA_STORAGE_ERROR.
          runbook_url: RUNBOOKS/AutoMQStorageErrors.md
      - alert: AutoMQCleanerBehind
        expr: automq_cleaner_max_delay_seconds{job="NAMESPACE/NAME"} > 3600 or automq_cleaner_uncleanable_partitions{job="NAMESPACE/NAME"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} falls behind with compaction by key"
          description: A compacted partition has been due for over an hour, or its passes fail; it grows, and deleted values stay readable.
          runbook_url: RUNBOOKS/AutoMQCleanerBehind.md
  - name: automq-metadata
    rules:
      - alert: AutoMQNoController
        expr: max(automq_controller_active{job="NAMESPACE/NAME"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: NAMESPACE/NAME has no controller
          description: Records flow; topics, configs, moves, uploads' commits and takeovers wait.
          runbook_url: RUNBOOKS/AutoMQNoController.md
      - alert: AutoMQBrokerWithoutController
        expr: >-
          automq_controller_holder{job="NAMESPACE/NAME"} == -1
          and on () max(automq_controller_active{job="NAMESPACE/NAME"}) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.pod }} does not find the controller
          description: The cluster has one. This broker serves what it has, and its uploads cannot be committed.
          runbook_url: RUNBOOKS/AutoMQBrokerWithoutController.md
      - alert: AutoMQControllerSlow
        expr: >-
          sum(rate(automq_controller_commit_seconds_sum{job="NAMESPACE/NAME"}[10m]))
          / sum(rate(automq_controller_commit_seconds_count{job="NAMESPACE/NAME"}[10m])) > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Metadata are committed slowly
          description: A commit takes {{ $value | humanizeDuration }}; topics, moves and takeovers wait as long.
          runbook_url: RUNBOOKS/AutoMQControllerSlow.md
      - alert: AutoMQRangesPileUp
        expr: automq_metadata_own_ranges{job="NAMESPACE/NAME"} > 2000000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The objects of {{ $labels.pod }} hold {{ $value | humanize }} ranges
          description: Each million takes 80 MB of every broker's memory. While the number grows, all brokers come closer to their limit.
          runbook_url: RUNBOOKS/AutoMQRangesPileUp.md
      - alert: AutoMQMovesStuck
        expr: min_over_time(automq_moves_waiting{job="NAMESPACE/NAME"}[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Partitions do not leave {{ $labels.pod }}
          description: "Partitions that it is to give up and still serves: {{ $value }}."
          runbook_url: RUNBOOKS/AutoMQMovesStuck.md
      - alert: AutoMQLoadUneven
        expr: max by (goal) (automq_balancer_uneven{job="NAMESPACE/NAME"}) == 1
        for: 30m
        labels: {severity: info}
        annotations:
          summary: The load of NAMESPACE/NAME stays uneven
          description: No move of a partition would meet the goal {{ $labels.goal }}.
          runbook_url: RUNBOOKS/AutoMQLoadUneven.md
      - alert: AutoMQGroupsNotLoaded
        expr: sum by (pod) (automq_group_partitions{job="NAMESPACE/NAME",state!="active"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Consumer groups of {{ $labels.pod }} stand still
          description: Partitions of __consumer_offsets cannot be read; their groups neither join nor commit.
          runbook_url: RUNBOOKS/AutoMQGroupsNotLoaded.md
      - alert: AutoMQShareGroupsNotLoaded
        expr: sum by (pod) (automq_share_state_partitions{job="NAMESPACE/NAME",state!="active"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Share groups of {{ $labels.pod }} stand still
          description: Partitions of __share_group_state cannot be read; their share groups cannot store acknowledgements.
          runbook_url: RUNBOOKS/AutoMQShareGroupsNotLoaded.md
      - alert: AutoMQTransactionsNotLoaded
        expr: sum by (pod) (automq_transaction_partitions{job="NAMESPACE/NAME",state!="active"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Transactions of {{ $labels.pod }} stand still
          description: Partitions of __transaction_state cannot be read; their producers neither begin nor end a transaction.
          runbook_url: RUNBOOKS/AutoMQTransactionsNotLoaded.md
      - alert: AutoMQLastStableOffsetStuck
        expr: max by (pod) (automq_last_stable_offset_held_seconds{job="NAMESPACE/NAME"}) > 900
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A transaction blocks read_committed consumers on {{ $labels.pod }}
          description: It has been open in a partition for longer than the default of transaction.max.timeout.ms allows.
          runbook_url: RUNBOOKS/AutoMQLastStableOffsetStuck.md
      - alert: AutoMQConsumerLagGrows
        expr: >-
          sum by (group, topic) (clamp_min(
          max by (topic, partition) (automq_partition_end_offset{job="NAMESPACE/NAME"})
          - on (topic, partition) group_right ()
          max by (group, topic, partition) (automq_group_committed_offset{job="NAMESPACE/NAME"}), 0)) > 10000
          and sum by (group, topic) (clamp_min(
          max by (topic, partition) (automq_partition_end_offset{job="NAMESPACE/NAME"})
          - on (topic, partition) group_right ()
          max by (group, topic, partition) (automq_group_committed_offset{job="NAMESPACE/NAME"}), 0))
          > 1.2 * sum by (group, topic) (clamp_min(
          max by (topic, partition) (automq_partition_end_offset{job="NAMESPACE/NAME"} offset 15m)
          - on (topic, partition) group_right ()
          max by (group, topic, partition) (automq_group_committed_offset{job="NAMESPACE/NAME"} offset 15m), 0))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.group }} falls behind on {{ $labels.topic }}
          description: It is {{ $value | humanize }} records behind, and was less so a quarter of an hour ago.
          runbook_url: RUNBOOKS/AutoMQConsumerLagGrows.md
