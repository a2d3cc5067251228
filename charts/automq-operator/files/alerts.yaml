# The chart replaces NAMESPACE/NAME with the job label of the PodMonitor, and RUNBOOKS with the base URL of the runbooks.
groups:
  - name: automq-operator
    rules:
      - alert: AutoMQOperatorDown
        expr: (sum(automq_operator_leader{job="NAMESPACE/NAME"}) or vector(0)) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The operator is down
          description: No replica holds the Lease. Brokers keep serving, but scaling, rollouts and failover have stopped.
          runbook_url: RUNBOOKS/AutoMQOperatorDown.md
      - alert: AutoMQOperatorTurnsFail
        expr: >-
          sum(rate(automq_operator_reconciles_total{job="NAMESPACE/NAME",result="failed"}[5m]))
          > 0.5 * sum(rate(automq_operator_reconciles_total{job="NAMESPACE/NAME"}[5m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The operator's reconciles are failing
          description: More than half of all reconciles fail ({{ $value | humanize }} per second).
          runbook_url: RUNBOOKS/AutoMQOperatorTurnsFail.md
      - alert: AutoMQClusterNotLookedAfter
        expr: time() - max by (resource) (automq_operator_last_turn_timestamp_seconds{job="NAMESPACE/NAME"}) > 120
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The operator is not reconciling {{ $labels.resource }}
          description: The last complete reconcile was {{ $value | humanizeDuration }} ago. Scaling and failover have stopped for this cluster.
          runbook_url: RUNBOOKS/AutoMQOperatorTurnsFail.md
      - alert: AutoMQClusterNotReady
        expr: >-
          max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="Ready"}) == 0
          unless max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="ReconciliationPaused"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.resource }} is not ready
          description: The Ready condition has been False for 30 minutes. Its message names the broker and the cause.
          runbook_url: RUNBOOKS/AutoMQClusterNotReady.md
      - alert: AutoMQOperatorStepsFail
        expr: sum by (kind) (rate(automq_operator_actions_total{job="NAMESPACE/NAME",result="failed"}[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: An operator action keeps failing
          description: Actions of kind {{ $labels.kind }} have been failing for 15 minutes.
          runbook_url: RUNBOOKS/AutoMQOperatorStepsFail.md
      - alert: AutoMQOperatorSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (le) (rate(automq_operator_reconcile_seconds_bucket{job="NAMESPACE/NAME"}[10m]))) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The operator reconciles slowly
          description: The 99th percentile of the reconcile time is {{ $value | humanizeDuration }}, which delays failovers.
          runbook_url: RUNBOOKS/AutoMQOperatorSlow.md
  - name: automq-takeovers
    rules:
      - alert: AutoMQZoneUnreachable
        expr: max by (resource, zone) (automq_operator_unreachable_zone_offline_partitions{job="NAMESPACE/NAME"}) >= 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Zone {{ $labels.zone }} of {{ $labels.resource }} is unreachable
          description: >-
            All its brokers are down. Offline partitions, including coordinators: {{ $value }}. The operator takes over WALs in S3.
            With WALs on volumes, wait for the zone or accept the loss of their newest records.
          runbook_url: RUNBOOKS/AutoMQZoneUnreachable.md
      - alert: AutoMQFencingPending
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="FencingPending"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A broker of {{ $labels.resource }} is unresponsive but not proven dead
          description: Its partitions are offline until it returns or is proven dead.
          runbook_url: RUNBOOKS/AutoMQFencingPending.md
      - alert: AutoMQRecoveryStuck
        expr: min_over_time(automq_operator_recoveries{job="NAMESPACE/NAME"}[5m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A failover in {{ $labels.resource }} is stuck
          description: "Failovers have been in progress for ten minutes: {{ $value }}."
          runbook_url: RUNBOOKS/AutoMQRecoveryStuck.md
      - alert: AutoMQWalUnavailable
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="WALUnavailable"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The WAL of a dead broker of {{ $labels.resource }} is unavailable
          description: No node of its zone can run the adopter, or no other broker serves. Its partitions are offline.
          runbook_url: RUNBOOKS/AutoMQWalUnavailable.md
      - alert: AutoMQTakeoversBraked
        expr: max by (resource) (automq_operator_waiting{job="NAMESPACE/NAME",gate="brake"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Many brokers of {{ $labels.resource }} failed at once
          description: "Takeovers are delayed for a minute. Waiting brokers: {{ $value }}."
          runbook_url: RUNBOOKS/AutoMQTakeoversBraked.md
      - alert: AutoMQFailoverNotReady
        expr: >-
          max by (resource) (automq_operator_failover_not_ready_brokers{job="NAMESPACE/NAME"}) > 0
          and max by (resource) (automq_operator_failover_unattended{job="NAMESPACE/NAME"}) == 1
          unless max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="ReconciliationPaused"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Unattended failover is not ready in {{ $labels.resource }}
          description: "Affected brokers: {{ $value }}. After a node failure, their partitions could stay offline. The FailoverReady condition says what is missing."
          runbook_url: RUNBOOKS/AutoMQFailoverNotReady.md
      - alert: AutoMQWalRetained
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="WALRetained"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Volumes of removed brokers of {{ $labels.resource }} are retained
          description: The volumes may hold records that are not in the bucket, or the retain policy keeps them.
          runbook_url: RUNBOOKS/AutoMQWalRetained.md
      - alert: AutoMQVolumeDeleted
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="VolumeDeleted"}) == 1
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: The PVC or PersistentVolume of a broker of {{ $labels.resource }} was deleted
          description: The operator cannot drain the broker or replace its volume. Do not delete the pod.
          runbook_url: RUNBOOKS/AutoMQVolumeDeleted.md
  - name: automq-scale-and-disruption
    rules:
      - alert: AutoMQScalingLimited
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="ScalingLimited"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Scaling of {{ $labels.resource }} is limited
          description: The ScalingLimited condition gives the reason.
          runbook_url: RUNBOOKS/AutoMQScalingLimited.md
      - alert: AutoMQClusterSaturated
        expr: max by (resource, limit) (automq_operator_utilisation_by_limit_ratio{job="NAMESPACE/NAME"}) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.resource }} is saturated: {{ $labels.limit }}"
          description: The brokers' mean utilisation is {{ $value | humanizePercentage }}; the cluster needs more brokers.
          runbook_url: RUNBOOKS/AutoMQClusterSaturated.md
      - alert: AutoMQDisruptionBlocked
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="DisruptionBlocked"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: An unscheduled broker of {{ $labels.resource }} blocks node drains
          description: An evicted broker has found no node, so the PodDisruptionBudget allows no further eviction.
          runbook_url: RUNBOOKS/AutoMQDisruptionBlocked.md
      - alert: AutoMQRolloutHalted
        expr: max by (resource) (automq_operator_waiting{job="NAMESPACE/NAME",gate=~"not well|failed form|retention"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The rollout of {{ $labels.resource }} is halted
          description: A broker is unhealthy, possibly because of the change, or the brokers refuse a new retention setting.
          runbook_url: RUNBOOKS/AutoMQRolloutHalted.md
      - alert: AutoMQTableWorkerDown
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="TablesReady"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The table worker of {{ $labels.resource }} is not running as specified
          description: Its Iceberg tables may get no new rows. The cluster's condition TablesReady gives the reason.
          runbook_url: RUNBOOKS/AutoMQTableWorkerDown.md
      - alert: AutoMQBackupOverdue
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="BackupOverdue"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The backup of {{ $labels.resource }} is overdue or damaged
          description: A scheduled run has found damage or has not succeeded in time. The cluster's condition BackupOverdue gives the reason.
          runbook_url: RUNBOOKS/AutoMQBackupOverdue.md
      - alert: AutoMQReconciliationPaused
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="ReconciliationPaused"}) == 1
        for: 4h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.resource }} has been paused for hours"
          description: The operator does not apply changes, scale or fail over while the cluster is paused.
          runbook_url: RUNBOOKS/AutoMQReconciliationPaused.md
