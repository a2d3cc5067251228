# NAMESPACE/NAME becomes the PodMonitor's, which is the label job of the operator's series; RUNBOOKS the place of the pages.
groups:
  - name: automq-operator
    rules:
      - alert: AutoMQOperatorDown
        expr: (sum(automq_operator_leader{job="NAMESPACE/NAME"}) or vector(0)) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No operator works
          description: No replica holds the Lease. Brokers serve, but nothing is scaled, rolled or taken over.
          runbook_url: RUNBOOKS/AutoMQOperatorDown.md
      - alert: AutoMQOperatorTurnsFail
        expr: >-
          sum(rate(automq_operator_reconciles_total{job="NAMESPACE/NAME",result="failed"}[5m]))
          > 0.5 * sum(rate(automq_operator_reconciles_total{job="NAMESPACE/NAME"}[5m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The operator cannot look after clusters
          description: More than half of its reconciles fail, {{ $value | humanize }} a second.
          runbook_url: RUNBOOKS/AutoMQOperatorTurnsFail.md
      - alert: AutoMQClusterNotLookedAfter
        expr: time() - max by (resource) (automq_operator_last_turn_timestamp_seconds{job="NAMESPACE/NAME"}) > 120
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No operator looks after {{ $labels.resource }}
          description: Its last complete reconcile was {{ $value | humanizeDuration }} ago. Nothing of it is scaled or taken over.
          runbook_url: RUNBOOKS/AutoMQClusterNotLookedAfter.md
      - alert: AutoMQClusterNotReady
        expr: >-
          max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="Ready"}) == 0
          unless max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="ReconciliationPaused"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Not all brokers of {{ $labels.resource }} serve
          description: Its condition Ready has been False for half an hour; the message names the broker and the cause.
          runbook_url: RUNBOOKS/AutoMQClusterNotReady.md
      - alert: AutoMQOperatorStepsFail
        expr: sum by (kind) (rate(automq_operator_actions_total{job="NAMESPACE/NAME",result="failed"}[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A step of the operator keeps failing
          description: Steps of kind {{ $labels.kind }} fail again and again.
          runbook_url: RUNBOOKS/AutoMQOperatorStepsFail.md
      - alert: AutoMQOperatorSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (le) (rate(automq_operator_reconcile_seconds_bucket{job="NAMESPACE/NAME"}[10m]))) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The operator reconciles slowly
          description: One turn in a hundred takes over {{ $value | humanizeDuration }}; takeovers wait as long.
          runbook_url: RUNBOOKS/AutoMQOperatorSlow.md
  - name: automq-takeovers
    rules:
      - alert: AutoMQFencingPending
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="FencingPending"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A broker of {{ $labels.resource }} is silent, and nothing proves that it is dead
          description: Its partitions stand still until it comes back or its death is proven.
          runbook_url: RUNBOOKS/AutoMQFencingPending.md
      - alert: AutoMQRecoveryStuck
        expr: min_over_time(automq_operator_recoveries{job="NAMESPACE/NAME"}[5m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A recovery of {{ $labels.resource }} does not end
          description: "For ten minutes logs of dead brokers have been waiting or drained: {{ $value }}."
          runbook_url: RUNBOOKS/AutoMQRecoveryStuck.md
      - alert: AutoMQWalUnavailable
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="WALUnavailable"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The log of a dead broker of {{ $labels.resource }} cannot be reached
          description: No survivor or no room in its zone. Nothing is lost; its partitions wait.
          runbook_url: RUNBOOKS/AutoMQWalUnavailable.md
      - alert: AutoMQTakeoversBraked
        expr: max by (resource) (automq_operator_waiting{job="NAMESPACE/NAME",gate="brake"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Many brokers of {{ $labels.resource }} failed at once
          description: "For a minute no log is moved; brokers that wait: {{ $value }}."
          runbook_url: RUNBOOKS/AutoMQTakeoversBraked.md
      - alert: AutoMQWalRetained
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="WALRetained"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Volumes of brokers of {{ $labels.resource }} that are gone are kept
          description: It is not known that everything in them is in the bucket, or they are to be kept.
          runbook_url: RUNBOOKS/AutoMQWalRetained.md
      - alert: AutoMQVolumeDeleted
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="VolumeDeleted"}) == 1
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: The volume or volume claim of a broker of {{ $labels.resource }} was deleted
          description: The broker's log goes with its pod. No other broker can take its partitions, so it was not given another volume.
          runbook_url: RUNBOOKS/AutoMQVolumeDeleted.md
  - name: automq-scale-and-disruption
    rules:
      - alert: AutoMQScalingLimited
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="ScalingLimited"}) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.resource }} is not scaled as its load or its spec asks for"
          description: The message of the condition ScalingLimited says what holds it up.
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
          summary: A broker of {{ $labels.resource }} without a node blocks drains
          description: A node is to go, and a broker that was moved already has found no other one.
          runbook_url: RUNBOOKS/AutoMQDisruptionBlocked.md
      - alert: AutoMQRolloutHalted
        expr: max by (resource) (automq_operator_waiting{job="NAMESPACE/NAME",gate=~"not well|failed form|retention"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A change of {{ $labels.resource }} stands still half-way
          description: A broker is not well, perhaps because of the change itself, or brokers refuse a new retention. None is restarted meanwhile.
          runbook_url: RUNBOOKS/AutoMQRolloutHalted.md
      - alert: AutoMQReconciliationPaused
        expr: max by (resource) (automq_operator_condition{job="NAMESPACE/NAME",type="ReconciliationPaused"}) == 1
        for: 4h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.resource }} has been paused for hours"
          description: Nothing of it is changed, taken over or scaled meanwhile.
          runbook_url: RUNBOOKS/AutoMQReconciliationPaused.md
