# Each alert has a case in which it fires and a similar one in which it does not. Series have one value a minute, in
# promtool's notation. The test adds the `job` label. `with` lists labels that the firing alert must carry.
AutoMQClusterDown:
  fires: {at: 5m, series: {'automq_ready{pod="b0"}': "1 0x10", 'automq_ready{pod="b1"}': "1 0x10"}}
  silent: {at: 5m, series: {'automq_ready{pod="b0"}': "0x10", 'automq_ready{pod="b1"}': "1x10"}}
AutoMQBrokerDown:
  fires: {at: 5m, series: {'up{pod="b0"}': "1 0x10", 'up{pod="b1"}': "1x10"}, with: {pod: b0}}
  silent: {at: 5m, series: {'up{pod="b0"}': "1 0 0 1x10"}}
AutoMQBrokerNotReady:
  fires: {at: 7m, series: {'automq_ready{pod="b0"}': "1 0x10"}, with: {pod: b0}}
  silent: {at: 5m, series: {'automq_ready{pod="b0"}': "1 0x10"}}
AutoMQBrokerFenced:
  fires:
    at: 4m
    series: {'automq_brokers{pod="b0",status="FENCED"}': "0 1x10", 'automq_brokers{pod="b1",status="FENCED"}': "0x10"}
    with: {status: FENCED}
  silent:
    at: 9m
    series: {'automq_brokers{pod="b0",status="STOPPED"}': "3x10", 'automq_brokers{pod="b0",status="RESCUING"}': "1 1 0x10"}
AutoMQNodeShortOfCpu:
  fires:
    at: 20m
    series: {'automq_node_cpu_wait_seconds_total{pod="b0"}': "0+24x20"}
    with: {pod: b0}
  silent:
    at: 20m
    series: {'automq_node_cpu_wait_seconds_total{pod="b0"}': "0+6x20"}
AutoMQLoopDelayed:
  fires:
    at: 20m
    series: {'automq_loop_delay_seconds_bucket{pod="b0",le="0.25"}': "0x20", 'automq_loop_delay_seconds_bucket{pod="b0",le="1.0"}': "0+60x20", 'automq_loop_delay_seconds_bucket{pod="b0",le="+Inf"}': "0+60x20"}
    with: {pod: b0}
  silent:
    at: 20m
    series: {'automq_loop_delay_seconds_bucket{pod="b0",le="0.01"}': "0+60x20", 'automq_loop_delay_seconds_bucket{pod="b0",le="+Inf"}': "0+60x20"}
AutoMQBrokerSaturated:
  fires:
    at: 20m
    series: {'automq_utilisation_seconds_total{pod="b0",resource="processing"}': "0+58x20", 'automq_utilisation_seconds_total{pod="b0",resource="wal"}': "0+3x20"}
    with: {pod: b0, resource: processing}
  silent: {at: 20m, series: {'automq_utilisation_seconds_total{pod="b0",resource="processing"}': "0+45x20"}}
AutoMQMemoryLimitReached:
  fires: {at: 7m, series: {'automq_connections_waiting_for_memory{pod="b0"}': "0 2x10"}, with: {pod: b0}}
  silent: {at: 7m, series: {'automq_connections_waiting_for_memory{pod="b0"}': "0 2 2 0x10"}}
AutoMQConnectionsRefused:
  fires:
    at: 20m
    series: {'automq_connections_refused_total{pod="b0",listener="PLAIN",reason="too many"}': "0+30x20"}
    with: {listener: PLAIN, reason: too many}
  silent: {at: 20m, series: {'automq_connections_refused_total{pod="b0",listener="PLAIN",reason="too many"}': "0+2x20"}}
AutoMQCopyDegraded:
  fires: {at: 7m, series: {'automq_copy_protection{pod="b0"}': "2 1x10", 'automq_copy_protection_wanted{pod="b0"}': "2x11"}, with: {pod: b0}}
  silent: {at: 7m, series: {'automq_copy_protection{pod="b0"}': "2 0 0 2x10", 'automq_copy_protection_wanted{pod="b0"}': "2x12", 'automq_copy_protection{pod="b1"}': "0x12", 'automq_copy_protection_wanted{pod="b1"}': "0x12"}}
AutoMQWalNearlyFull:
  fires: {at: 7m, series: {'automq_wal_used_bytes{pod="b0"}': "0 70x10", 'automq_wal_capacity_bytes{pod="b0"}': "100x10"}, with: {pod: b0}}
  silent: {at: 7m, series: {'automq_wal_used_bytes{pod="b0"}': "40x10", 'automq_wal_capacity_bytes{pod="b0"}': "100x10", 'automq_wal_used_bytes{pod="b1"}': "1x10", 'automq_wal_capacity_bytes{pod="b1"}': "0x10"}}
AutoMQProducersSlowed:
  fires: {at: 7m, series: {'automq_backpressure_state{pod="b0"}': "0 1x10"}, with: {pod: b0}}
  silent: {at: 7m, series: {'automq_backpressure_state{pod="b0"}': "0 1 1 0x10"}}
AutoMQWalFull:
  fires: {at: 3m, series: {'automq_backpressure_state{pod="b0"}': "0 2x10"}, with: {pod: b0}}
  silent: {at: 9m, series: {'automq_backpressure_state{pod="b0"}': "1x10"}}
AutoMQUploadStuck:
  fires: {at: 20m, series: {'automq_upload_lag_bytes{pod="b0"}': "5+5x25", 'automq_upload_rounds_total{pod="b0"}': "7x25"}, with: {pod: b0}}
  silent: {at: 20m, series: {'automq_upload_lag_bytes{pod="b0"}': "0x25", 'automq_upload_rounds_total{pod="b0"}': "7x25", 'automq_upload_lag_bytes{pod="b1"}': "5x25", 'automq_upload_rounds_total{pod="b1"}': "7+1x25"}}
AutoMQBucketTrouble:
  fires: {at: 4m, series: {'automq_bucket_trouble{pod="b0"}': "0 1x10"}, with: {pod: b0}}
  silent: {at: 4m, series: {'automq_bucket_trouble{pod="b0"}': "0 1 0 1 0 1"}}
AutoMQBucketErrors:
  fires:
    at: 30m
    series: {'automq_bucket_requests_total{pod="b0",kind="put",result="ok"}': "0+60x40", 'automq_bucket_requests_total{pod="b0",kind="put",result="BucketUnavailable"}': "0+10x40"}
    with: {result: BucketUnavailable}
  silent:
    at: 30m
    series: {'automq_bucket_requests_total{pod="b0",kind="put",result="ok"}': "0+60x40", 'automq_bucket_requests_total{pod="b0",kind="put",result="BucketUnavailable"}': "0+1x40", 'automq_bucket_requests_total{pod="b0",kind="put_if_match",result="PreconditionFailed"}': "0+60x40"}
AutoMQStorageErrors:
  fires: {at: 3m, series: {'automq_storage_errors_total{pod="b0"}': "0 0 4x10"}, with: {pod: b0}}
  silent: {at: 20m, series: {'automq_storage_errors_total{pod="b0"}': "0 4x30"}}
AutoMQCleanerBehind:
  fires: {at: 20m, series: {'automq_cleaner_max_delay_seconds{pod="b0"}': "3600+60x25", 'automq_cleaner_uncleanable_partitions{pod="b0"}': "0x25"}, with: {pod: b0}}
  silent: {at: 20m, series: {'automq_cleaner_max_delay_seconds{pod="b0"}': "0+60x25", 'automq_cleaner_uncleanable_partitions{pod="b0"}': "0x15 1x10"}}
AutoMQErasureOverdue:
  fires:
    at: 20m
    series: {'automq_erasure_oldest_age_seconds{pod="b0"}': "604800+60x25", 'automq_erasure_deadline_seconds{pod="b0"}': "604800x25", 'automq_orphans_held_back_bytes{pod="b0"}': "0x25"}
    with: {pod: b0}
  silent:
    at: 20m
    series: {'automq_erasure_oldest_age_seconds{pod="b0"}': "600000+60x25", 'automq_erasure_deadline_seconds{pod="b0"}': "604800x25", 'automq_orphans_held_back_bytes{pod="b0"}': "0x15 1x10"}
AutoMQHoldForgotten:
  fires:
    at: 20m
    series: {'automq_retention_hold_age_seconds{pod="b0",scope="topic"}': "86400+60x25", 'automq_retention_hold_age_seconds{pod="b1",scope="topic"}': "86400+60x25", 'automq_retention_hold_age_seconds{pod="b0",scope="cluster"}': "0x25"}
    with: {scope: topic}
  silent:
    at: 20m
    series: {'automq_retention_hold_age_seconds{pod="b0",scope="topic"}': "3600+60x25", 'automq_retention_hold_age_seconds{pod="b0",scope="cluster"}': "86400+60x10 0x15"}
AutoMQNoController:
  fires: {at: 3m, series: {'automq_controller_active{pod="b0"}': "1 0x10", 'automq_controller_active{pod="b1"}': "0x10"}}
  silent: {at: 5m, series: {'automq_controller_active{pod="b0"}': "1 0 0x10", 'automq_controller_active{pod="b1"}': "0 0 1x10"}}
AutoMQBrokerWithoutController:
  fires:
    at: 5m
    series: {'automq_controller_holder{pod="b1"}': "0 -1x10", 'automq_controller_holder{pod="b0"}': "0x10", 'automq_controller_active{pod="b0"}': "1x10"}
    with: {pod: b1}
  silent: {at: 5m, series: {'automq_controller_holder{pod="b1"}': "-1x10", 'automq_controller_active{pod="b0"}': "0x10"}}
AutoMQControllerSlow:
  fires: {at: 25m, series: {'automq_controller_commit_seconds_sum{pod="b0"}': "0+30x30", 'automq_controller_commit_seconds_count{pod="b0"}': "0+10x30"}}
  silent: {at: 25m, series: {'automq_controller_commit_seconds_sum{pod="b0"}': "0+3x30", 'automq_controller_commit_seconds_count{pod="b0"}': "0+10x30"}}
AutoMQRangesPileUp:
  fires: {at: 35m, series: {'automq_metadata_own_ranges{pod="b0"}': "0+90000x40"}, with: {pod: b0}}
  silent: {at: 35m, series: {'automq_metadata_own_ranges{pod="b0"}': "725000x40"}}
AutoMQMovesStuck:
  fires: {at: 20m, series: {'automq_moves_waiting{pod="b0"}': "0 7x20"}, with: {pod: b0}}
  silent: {at: 20m, series: {'automq_moves_waiting{pod="b0"}': "7 7 7 0 7 7 7 7 7 7 0 7 7 7 7 0 7 7 7 7 7"}}
AutoMQLoadUneven:
  fires: {at: 40m, series: {'automq_balancer_uneven{pod="b0",goal="bytes in"}': "1x40"}, with: {goal: bytes in}}
  silent: {at: 20m, series: {'automq_balancer_uneven{pod="b0",goal="bytes in"}': "1x40"}}
AutoMQGroupsNotLoaded:
  fires: {at: 7m, series: {'automq_group_partitions{pod="b0",state="failed"}': "0 1x10", 'automq_group_partitions{pod="b0",state="active"}': "9x11"}, with: {pod: b0}}
  silent: {at: 7m, series: {'automq_group_partitions{pod="b0",state="loading"}': "5 5 0x10", 'automq_group_partitions{pod="b0",state="active"}': "9x11"}}
AutoMQShareGroupsNotLoaded:
  fires: {at: 7m, series: {'automq_share_state_partitions{pod="b0",state="failed"}': "0 1x10", 'automq_share_state_partitions{pod="b0",state="active"}': "9x11"}, with: {pod: b0}}
  silent: {at: 7m, series: {'automq_share_state_partitions{pod="b0",state="loading"}': "5 5 0x10", 'automq_share_state_partitions{pod="b0",state="active"}': "9x11"}}
AutoMQTransactionsNotLoaded:
  fires: {at: 7m, series: {'automq_transaction_partitions{pod="b0",state="failed"}': "0 1x10", 'automq_transaction_partitions{pod="b0",state="active"}': "9x11"}, with: {pod: b0}}
  silent: {at: 7m, series: {'automq_transaction_partitions{pod="b0",state="loading"}': "5 5 0x10", 'automq_transaction_partitions{pod="b0",state="active"}': "9x11"}}
AutoMQLastStableOffsetStuck:
  fires: {at: 22m, series: {'automq_last_stable_offset_held_seconds{pod="b0"}': "0+60x25"}, with: {pod: b0}}
  silent: {at: 22m, series: {'automq_last_stable_offset_held_seconds{pod="b0"}': "0+60x16 0+60x9"}}
AutoMQRelayBypassed:
  fires:  # the bucket fails; the few direct bytes stay below the threshold
    at: 40m
    series:
      'automq_relay_up{pod="b0"}': "1x60"
      'automq_zone_bytes_total{pod="b0",route="relayed"}': "0+1200000000x60"
      'automq_zone_bytes_total{pod="b0",route="cross_zone"}': "0+90000000x60"
      'automq_relay_bytes_total{pod="b0",path="fallback"}': "0+600000000x60"
    with: {route: fallback}
  silent: {at: 40m, series: {'automq_zone_bytes_total{pod="b0",route="cross_zone"}': "0+1200000000x60"}}  # the relay is off
AutoMQConsumerLagGrows:
  fires:
    at: 45m
    series: {'automq_partition_end_offset{pod="b0",topic="t",partition="0"}': "0+1100x60", 'automq_group_committed_offset{pod="b1",group="g",topic="t",partition="0"}': "0+100x60"}
    with: {group: g, topic: t}
  silent:
    at: 45m
    series: {'automq_partition_end_offset{pod="b0",topic="t",partition="0"}': "50000+100x60", 'automq_group_committed_offset{pod="b1",group="g",topic="t",partition="0"}': "0+100x60", 'automq_group_committed_offset{pod="b1",group="small",topic="t",partition="0"}': "50000x60", 'automq_partition_end_offset{pod="b0",topic="gap",partition="0"}': "5x25 134217800x35", 'automq_group_committed_offset{pod="b1",group="g",topic="gap",partition="0"}': "5x60", 'automq_group_adjusted_offset{pod="b1",group="g",topic="gap",partition="0"}': "_x26 134217733x34"}

AutoMQLinkTopicFailed:
  fires: {at: 3m, series: {'automq_link_failed_topics{pod="b0",link="old",reason="Diverged"}': "0 1x10"}, with: {link: old, reason: Diverged}}
  silent: {at: 3m, series: {'automq_link_failed_topics{pod="b0",link="old",reason="Diverged"}': "1 1 0x10"}}
AutoMQLinkSourceUnreachable:
  fires:
    at: 7m
    series: {'automq_link_source_reachable{pod="b0",link="old"}': "1 0x10", 'automq_link_paused{pod="b0",link="old"}': "0x10"}
    with: {link: old}
  silent:  # a paused link, and a short outage
    at: 7m
    series:
      'automq_link_source_reachable{pod="b0",link="old"}': "0x10"
      'automq_link_paused{pod="b0",link="old"}': "1x10"
      'automq_link_source_reachable{pod="b0",link="dr"}': "1x3 0x10"
AutoMQLinkLagging:
  fires:
    at: 22m
    series:
      'automq_link_lag_seconds{pod="b0",link="old"}': "0+60x30"
      'automq_link_lag_offsets{pod="b0",link="old"}': "0+1000x30"
      'automq_link_paused{pod="b0",link="old"}': "0x30"
      'automq_link_source_reachable{pod="b0",link="old"}': "1x30"
    with: {link: old}
  silent:  # a first copy, a paused link, and a source that has its own alert
    at: 22m
    series:
      'automq_link_lag_seconds{pod="b0",link="new"}': "0+60x30"
      'automq_link_lag_offsets{pod="b0",link="new"}': "90000-1000x30"
      'automq_link_lag_seconds{pod="b0",link="paused"}': "0+60x30"
      'automq_link_paused{pod="b0",link="paused"}': "1x30"
      'automq_link_lag_seconds{pod="b0",link="away"}': "0+60x30"
      'automq_link_source_reachable{pod="b0",link="away"}': "0x30"
AutoMQLinkNearRetention:
  fires:  # also while paused
    at: 7m
    series: {'automq_link_lag_retention_ratio{pod="b0",link="old"}': "0.4 0.6x10", 'automq_link_paused{pod="b0",link="old"}': "1x10"}
    with: {link: old}
  silent: {at: 7m, series: {'automq_link_lag_retention_ratio{pod="b0",link="old"}': "0.4x10"}}
AutoMQLinkStalled:
  fires: {at: 7m, series: {'automq_link_stalled{pod="b0",link="old",reason="CopyStalled"}': "1x10"}, with: {link: old, reason: CopyStalled}}
  silent: {at: 7m, series: {'automq_link_stalled{pod="b0",link="old",reason="CopyStalled"}': "_x4 1x10"}}
AutoMQLinkStrayWrites:
  fires: {at: 2m, series: {'automq_link_stray_offsets{pod="b0",link="old"}': "0 0 3x10"}, with: {link: old}}
  silent: {at: 5m, series: {'automq_link_stray_offsets{pod="b0",link="old"}': "0x10"}}
AutoMQOperatorDown:
  fires: {at: 5m, series: {'automq_operator_leader{pod="o0"}': "1 0x10", 'automq_operator_leader{pod="o1"}': "0x10"}}
  silent: {at: 5m, series: {'automq_operator_leader{pod="o0"}': "1 0x10", 'automq_operator_leader{pod="o1"}': "0 1x10"}}
AutoMQOperatorTurnsFail:
  fires: {at: 15m, series: {'automq_operator_reconciles_total{pod="o0",result="failed"}': "0+6x20", 'automq_operator_reconciles_total{pod="o0",result="ok"}': "0+1x20"}}
  silent: {at: 15m, series: {'automq_operator_reconciles_total{pod="o0",result="failed"}': "0+1x20", 'automq_operator_reconciles_total{pod="o0",result="ok"}': "0+6x20"}}
AutoMQClusterNotLookedAfter:
  fires:
    at: 10m
    series: {'automq_operator_last_turn_timestamp_seconds{pod="o0",resource="kafka/orders"}': "0 60 120x20", 'automq_operator_last_turn_timestamp_seconds{pod="o0",resource="kafka/other"}': "0+60x20"}
    with: {resource: kafka/orders}
  silent:
    at: 10m
    series: {'automq_operator_last_turn_timestamp_seconds{pod="o0",resource="kafka/orders"}': "0 60 120x20", 'automq_operator_last_turn_timestamp_seconds{pod="o1",resource="kafka/orders"}': "0+60x20"}
AutoMQClusterNotReady:
  fires:
    at: 35m
    series:
      'automq_operator_condition{pod="o0",resource="kafka/orders",type="Ready"}': "1 0x60"
      'automq_operator_condition{pod="o0",resource="kafka/orders",type="ReconciliationPaused"}': "0x60"
      'automq_operator_condition{pod="o0",resource="kafka/paused",type="ReconciliationPaused"}': "1x60"
    with: {resource: kafka/orders}
  silent:
    at: 35m
    series:
      'automq_operator_condition{pod="o0",resource="kafka/orders",type="Ready"}': "0x20 1 0x40"
      'automq_operator_condition{pod="o0",resource="kafka/paused",type="Ready"}': "0x60"
      'automq_operator_condition{pod="o0",resource="kafka/paused",type="ReconciliationPaused"}': "1x60"
AutoMQOperatorStepsFail:
  fires: {at: 30m, series: {'automq_operator_actions_total{pod="o0",kind="ApplyObject",result="failed"}': "0+1x40"}, with: {kind: ApplyObject}}
  silent: {at: 30m, series: {'automq_operator_actions_total{pod="o0",kind="ApplyObject",result="failed"}': "0 1x40", 'automq_operator_actions_total{pod="o0",kind="ApplyObject",result="done"}': "0+1x40"}}
AutoMQOperatorSlow:
  fires:
    at: 30m
    series: {'automq_operator_reconcile_seconds_bucket{pod="o0",le="5.0"}': "0x40", 'automq_operator_reconcile_seconds_bucket{pod="o0",le="10.0"}': "0+6x40", 'automq_operator_reconcile_seconds_bucket{pod="o0",le="+Inf"}': "0+6x40"}
  silent:
    at: 30m
    series: {'automq_operator_reconcile_seconds_bucket{pod="o0",le="0.5"}': "0+6x40", 'automq_operator_reconcile_seconds_bucket{pod="o0",le="+Inf"}': "0+6x40"}
AutoMQZoneUnreachable:
  fires: {at: 3m, series: {'automq_operator_unreachable_zone_offline_partitions{pod="o0",resource="kafka/orders",zone="a"}': "_ 12 0x60"}, with: {resource: kafka/orders, zone: a}}
  silent: {at: 9m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="Degraded"}': "1x60"}}
AutoMQFencingPending:
  fires: {at: 3m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="FencingPending"}': "_ 1x60"}, with: {resource: kafka/orders}}
  silent: {at: 9m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="Degraded"}': "1x60"}}
AutoMQRecoveryStuck:
  fires: {at: 12m, series: {'automq_operator_recoveries{pod="o0",resource="kafka/orders"}': "0 1x20"}, with: {resource: kafka/orders}}
  silent: {at: 12m, series: {'automq_operator_recoveries{pod="o0",resource="kafka/orders"}': "0 1 1 1 0 0 1 1 0 0 1 1 1 1"}}
AutoMQWalUnavailable:
  fires: {at: 3m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="WALUnavailable"}': "_ 1x60"}, with: {resource: kafka/orders}}
  silent: {at: 9m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="WALRetained"}': "1x60"}}
AutoMQFailoverNotReady:
  fires:
    at: 31m
    series:
      'automq_operator_failover_not_ready_brokers{pod="o0",resource="kafka/orders"}': "2x60"
      'automq_operator_failover_unattended{pod="o0",resource="kafka/orders"}': "1x60"
    with: {resource: kafka/orders}
  silent:  # failover.unattended is off in one cluster, one is paused, and one is ready
    at: 50m
    series:
      'automq_operator_failover_not_ready_brokers{pod="o0",resource="kafka/orders"}': "3x60"
      'automq_operator_failover_unattended{pod="o0",resource="kafka/orders"}': "0x60"
      'automq_operator_failover_not_ready_brokers{pod="o0",resource="kafka/paused"}': "3x60"
      'automq_operator_failover_unattended{pod="o0",resource="kafka/paused"}': "1x60"
      'automq_operator_condition{pod="o0",resource="kafka/paused",type="ReconciliationPaused"}': "1x60"
      'automq_operator_failover_not_ready_brokers{pod="o0",resource="kafka/ready"}': "0x60"
      'automq_operator_failover_unattended{pod="o0",resource="kafka/ready"}': "1x60"
AutoMQTakeoversBraked:
  fires: {at: 2m, series: {'automq_operator_waiting{pod="o0",resource="kafka/orders",gate="brake"}': "2x4"}, with: {resource: kafka/orders}}
  silent: {at: 2m, series: {'automq_operator_waiting{pod="o0",resource="kafka/orders",gate="limit"}': "2x4"}}
AutoMQWalRetained:
  fires: {at: 40m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="WALRetained"}': "1x60"}, with: {resource: kafka/orders}}
  silent: {at: 20m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="WALRetained"}': "1x60"}}
AutoMQVolumeDeleted:
  fires: {at: 40m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="VolumeDeleted"}': "1x60"}, with: {resource: kafka/orders}}
  silent: {at: 40m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="VolumeDeleted"}': "1x20 0x40"}}
AutoMQScalingLimited:
  fires: {at: 40m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="ScalingLimited"}': "1x60"}, with: {resource: kafka/orders}}
  silent: {at: 40m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="ScalingLimited"}': "1x20 0x40"}}
AutoMQClusterSaturated:
  fires:
    at: 12m
    series: {'automq_operator_utilisation_by_limit_ratio{pod="o0",resource="kafka/orders",limit="WAL"}': "0.97x20", 'automq_operator_utilisation_by_limit_ratio{pod="o0",resource="kafka/orders",limit="Network"}': "0.3x20"}
    with: {resource: kafka/orders, limit: WAL}
  silent: {at: 12m, series: {'automq_operator_utilisation_by_limit_ratio{pod="o0",resource="kafka/orders",limit="WAL"}': "0.97x5 0.6x15"}}
AutoMQDisruptionBlocked:
  fires: {at: 12m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="DisruptionBlocked"}': "1x60"}, with: {resource: kafka/orders}}
  silent: {at: 8m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="DisruptionBlocked"}': "1x60"}}
AutoMQRolloutHalted:
  fires:  # no gate lasts long enough by itself
    at: 12m
    series:
      'automq_operator_waiting{pod="o0",resource="kafka/orders",gate="not well"}': "1x5 0x54"
      'automq_operator_waiting{pod="o0",resource="kafka/orders",gate="retention"}': "0x5 1x2 0x50"
      'automq_operator_waiting{pod="o0",resource="kafka/orders",gate="failed form"}': "0x8 1x50"
    with: {resource: kafka/orders}
  silent: {at: 50m, series: {'automq_operator_waiting{pod="o0",resource="kafka/orders",gate="window"}': "1x60"}}
AutoMQReconciliationPaused:
  fires: {at: 5h, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="ReconciliationPaused"}': "1x400"}, with: {resource: kafka/orders}}
  silent: {at: 5h, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="ReconciliationPaused"}': "0x400"}}
AutoMQTableWorkerDown:
  fires: {at: 12m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="TablesReady"}': "1 0x60"}, with: {resource: kafka/orders}}
  silent: {at: 20m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="TablesReady"}': "0x5 1x60"}}
AutoMQBackupOverdue:
  fires: {at: 17m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="BackupOverdue"}': "0 1x60"}, with: {resource: kafka/orders}}
  silent: {at: 20m, series: {'automq_operator_condition{pod="o0",resource="kafka/orders",type="BackupOverdue"}': "1x10 0x60"}}
AutoMQTableHalted:
  fires: {at: 4m, series: {'automq_table_halted{pod="t0",topic="clicks"}': "0 1x10"}, with: {topic: clicks}}
  silent: {at: 4m, series: {'automq_table_halted{pod="t0",topic="clicks"}': "0 1 0x10"}}
AutoMQTableNotCommitting:
  fires:
    at: 23m
    series: {'automq_table_behind_seconds{pod="t0",topic="clicks"}': "0+60x30", 'automq_table_commit_interval_seconds{pod="t0",topic="clicks"}': "300x30"}
    with: {topic: clicks}
  silent:  # a long interval, and a halted table, which has its own alert
    at: 29m
    series:
      'automq_table_behind_seconds{pod="t0",topic="clicks"}': "0+60x30"
      'automq_table_commit_interval_seconds{pod="t0",topic="clicks"}': "3600x30"
      'automq_table_behind_seconds{pod="t0",topic="views"}': "0+60x30"
      'automq_table_commit_interval_seconds{pod="t0",topic="views"}': "300x30"
      'automq_table_halted{pod="t0",topic="views"}': "1x30"
AutoMQTableLagGrows:
  fires:
    at: 130m
    series: {'automq_table_lag_records{pod="t0",topic="clicks"}': "0+50000x140", 'automq_table_commits_total{pod="t0",topic="clicks"}': "0+1x140"}
    with: {topic: clicks}
  silent:  # a backfill
    at: 130m
    series: {'automq_table_lag_records{pod="t0",topic="clicks"}': "90000000-50000x140", 'automq_table_commits_total{pod="t0",topic="clicks"}': "0+1x140"}
AutoMQTableBadRows:
  fires:
    at: 9m
    series: {'automq_table_bad_rows_total{pod="t0",topic="clicks"}': "0+20x10", 'automq_table_rows_total{pod="t0",topic="clicks"}': "0+1000x10"}
    with: {topic: clicks}
  silent:
    at: 9m
    series: {'automq_table_bad_rows_total{pod="t0",topic="clicks"}': "0+1x10", 'automq_table_rows_total{pod="t0",topic="clicks"}': "0+1000x10"}
AutoMQTableNearRetention:
  fires: {at: 8m, series: {'automq_table_retention_ratio{pod="t0",topic="clicks"}': "0.6 0.7x10"}, with: {topic: clicks}}
  silent: {at: 8m, series: {'automq_table_retention_ratio{pod="t0",topic="clicks"}': "0.9 0.8 0.7 0.6x10"}}
AutoMQTableWorkerDisconnected:
  fires: {at: 12m, series: {'automq_table_worker_connected{pod="t0"}': "1 0x20"}}
  silent: {at: 12m, series: {'automq_table_worker_connected{pod="t0"}': "0x5 1x20"}}
