"""The subcommands of `automq`, one module or package each, plus shared code in `common`.

A command either builds broker components through `assembly`, talks to running brokers (Kafka protocol or admin API), or
reads the WAL and the bucket directly.
"""

from typing import Final

SUMMARIES: Final = {
    "acl": "List, add and remove ACLs.",
    "adopt": "Recover a dead broker's WAL into the bucket.",
    "backup": "Copy a restore point to another bucket.",
    "bucket": "Test an object store.",
    "cluster": "Show and manage a cluster through the admin API.",
    "config": "Show the broker's settings and their sources.",
    "console": "Serve the web console locally for a remote cluster.",
    "consume": "Print the records of a topic.",
    "cost": "Estimate the monthly cost, compared with Apache Kafka.",
    "drill": "Put a cluster under load, report its stalls, and check every record.",
    "group": "Manage consumer, share and streams groups.",
    "link": "Copy topics from another Kafka cluster with the same offsets, and cut over.",
    "meta": "Inspect the cluster's metadata.",
    "object": "Inspect a data object.",
    "point": "Take, list and delete restore points.",
    "policy": "Limit the partitions and retention of topics by name prefix.",
    "produce": "Send each input line to a topic as a record.",
    "quota": "List, set and remove client quotas.",
    "relay": "Run a relay, which carries client connections between zones through the bucket.",
    "rescue": "Rebuild lost or damaged metadata from the bucket.",
    "restore": "Create a new cluster from a restore point or a backup.",
    "serve": "Run a broker.",
    "sim": "Run the deterministic fault simulator.",
    "tables": "Write topics to Apache Iceberg tables, exactly once.",
    "test-broker": "Run a temporary broker for an application's tests.",
    "topic": "Manage topics and their configs.",
    "transaction": "List, describe and abort transactions.",
    "users": "Create, list and delete SCRAM users.",
    "verify": "Check that a cluster's bucket or a backup target is consistent.",
    "wal": "Inspect a write-ahead log (WAL), accept a copy, or export it.",
}
"""The first sentence of each command's help, by its name. The command is the attribute `command` of the module of that name."""
