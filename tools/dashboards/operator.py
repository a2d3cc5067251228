"""Grafana dashboard for the operator: health, reconciles, blocked actions and recoveries."""

from typing import Final

from tools.dashboards.panels import SOURCE, Dashboard, Panel, each_broker, quantiles, query_variable, rate

ALARMING: Final = (
    "Degraded|ZoneUnreachable|FencingPending|WALUnavailable|WALRetained|PodsCannotStart|ConfigNotApplied|ScalingLimited|DisruptionBlocked|RolloutHalted"
    "|PermissionsMissing|ReconciliationPaused|ReconciliationFailed"
)

OPERATOR_PAGE = Dashboard(
    "automq-operator",
    "AutoMQ / Operator",
    'job="$operator"',
    (SOURCE, query_variable("operator", "Operator", "label_values(automq_operator_leader, job)")),
    (
        (
            "Health",
            (
                Panel(
                    "Active operators",
                    "none",
                    (("sum(automq_operator_leader{$selector})", "Lease holders"),),
                    "stat",
                ),
                Panel("Clusters", "none", (("sum(automq_operator_clusters{$selector})", "clusters"),), "stat"),
                Panel(
                    "Recoveries in progress",
                    "none",
                    (("max by (resource) (automq_operator_recoveries{$selector})", "{{resource}}"),),
                ),
                Panel(
                    "Conditions that need attention",
                    "none",
                    (
                        (
                            f'max by (resource, type) (automq_operator_condition{{$selector,type=~"{ALARMING}"}}) == 1',
                            "{{resource}} {{type}}",
                        ),
                    ),
                ),
                Panel(
                    "Reconcile queue",
                    "none",
                    (("sum(automq_operator_queue{$selector})", "clusters"),),
                ),
                Panel("Reconciles", "ops", ((rate("automq_operator_reconciles_total", "result"), "{{result}}"),)),
                Panel("Reconcile duration", "s", quantiles("automq_operator_reconcile_seconds")),
                each_broker("Memory", "bytes", "process_resident_memory_bytes{$selector}"),
                each_broker("CPU", "percentunit", rate("process_cpu_seconds_total", "pod")),
            ),
        ),
        (
            "Activity",
            (
                Panel(
                    "Steps", "ops", ((rate("automq_operator_actions_total", "kind, result"), "{{kind}} {{result}}"),)
                ),
                Panel(
                    "Cluster utilisation",
                    "percentunit",
                    (
                        (
                            "max by (resource, limit) (automq_operator_utilisation_by_limit_ratio{$selector})",
                            "{{resource}} {{limit}}",
                        ),
                    ),
                ),
                Panel(
                    "Blocked actions by gate",
                    "none",
                    (("sum by (resource, gate) (automq_operator_waiting{$selector})", "{{resource}} {{gate}}"),),
                ),
                Panel(
                    "Recovery stages entered",
                    "none",
                    (
                        (
                            "sum by (stage) (increase(automq_operator_recovery_stages_total{$selector}[$__range]))",
                            "{{stage}}",
                        ),
                    ),
                ),
                Panel(
                    "Scaling decisions",
                    "none",
                    (("sum(increase(automq_operator_scale_decisions_total{$selector}[$__range]))", "decisions"),),
                ),
                Panel(
                    "Dropped Kubernetes Events",
                    "ops",
                    ((rate("automq_operator_events_lost_total", "pod"), "{{pod}}"),),
                ),
            ),
        ),
    ),
)
