"""The time limits of the end-to-end tests, in seconds. They include Kubernetes' own delays.

They assume two otherwise idle cores. On a busy machine, set AUTOMQ_E2E_PATIENCE=3 to triple them.

A kubelet renews its Lease, and reports a volume as in use before it mounts it, every 10 s. A silent node becomes NotReady
after 50 s, and its pods are evicted 5 min later. Pods are garbage-collected every 20 s, those of a deleted node after 40 s
more. Without the out-of-service taint, a volume that a dead node reports as in use is detached after 6 min.
"""

import os
from typing import Final

from e2e.csi.delays import ATTACH_SECONDS, DETACH_SECONDS, SHUTDOWN_SECONDS, noticed_after

PATIENCE: Final = float(os.environ.get("AUTOMQ_E2E_PATIENCE", "1"))


def _seconds(value: float) -> float:
    return value * PATIENCE


CLOUD_MOVE: Final = _seconds(noticed_after(DETACH_SECONDS) + noticed_after(ATTACH_SECONDS))
"""What the fixture `cloud_delays` adds to each move of a volume: 18 s."""

POD_RUNS: Final = _seconds(40)
"""Start of a pod whose image is present, including its new volume. A kubelet mounts it at its next status update."""

BROKER_READY: Final = _seconds(60)
"""A first broker on an empty bucket, its volume included."""

NODE_NOT_READY: Final = _seconds(65)
"""Dead node -> Ready=Unknown: the controller manager's grace period is 50 s, and it checks every 5 s."""

VOLUME_MOVED: Final = _seconds(60)
"""Out-of-service taint -> the pod runs elsewhere with its volume. Pod garbage collection runs every 20 s."""

NODE_BACK: Final = _seconds(60)
"""Power on -> Ready."""

POD_EVICTED: Final = _seconds(25)
"""Ready=Unknown -> a pod that tolerates this for 5 s is evicted."""

SLOW_WRITE: Final = _seconds(10)
"""60 MiB at 10 MiB/s."""

RIGHTS_END: Final = _seconds(10)
"""An ACL is removed from an AutoMQUser -> brokers deny access."""

ROTATION_STEP: Final = _seconds(150)
"""An annotation -> pods have the new files. The operator polls every 30 s, a kubelet by default every 60 to 90 s."""

S3_BACK: Final = _seconds(30)
"""The store resumes -> an object can be stored."""

CLUSTER_ENDED: Final = _seconds(60)
"""AutoMQCluster deleted -> gone, with its WALs uploaded and its volumes deleted."""

BACKED_UP: Final = 60 + _seconds(40)
"""Records written -> a backup that began later is complete, with a schedule of every minute."""

RESTORED: Final = _seconds(40)
"""AutoMQCluster with spec.restore applied -> a few objects are copied, and brokers may start."""

CLUSTER_READY: Final = _seconds(60)
"""Operator and AutoMQCluster applied -> condition Ready, images present, three new volumes included."""

RECREATED_READY: Final = 60 + CLUSTER_READY
"""The same on a bucket that holds a cluster already, whose WALs may have to be recovered first."""

TAKEN_OVER: Final = _seconds(90) + CLOUD_MOVE
"""Out-of-service taint -> the dead broker's WAL is uploaded. Pod garbage collection runs every 20 s."""

CONTAINER_BACK: Final = _seconds(10)
"""Container killed -> every partition takes records."""

STALL: Final = _seconds(3)
"""The longest time without an acknowledgement in any partition while a broker stops gracefully."""

NODE_DRAINED: Final = _seconds(90)
"""kubectl drain, the brokers' disruption budget included."""

SCALED: Final = _seconds(180)
"""kubectl scale -> the brokers are there with their share, or gone with their volumes."""

POWER_LOSS: Final = _seconds(45)
"""Power loss -> a new producer writes to all partitions. This and the next five are product promises."""

HUNG_NODE: Final = _seconds(50)
"""The same for a frozen or cut-off node, which only a forced detach frees."""

HUNG_PROCESS: Final = _seconds(50) + CLOUD_MOVE
"""The same for a hung broker process. Its kubelet reports the unmount only at its next status update."""

OPERATOR_LOST: Final = _seconds(60)
"""The same for the power loss of a node that also runs the leading operator."""

NODE_DELETED: Final = _seconds(90)
"""The same if the Node is deleted at once. Kubernetes then notices the detach only at a check every 60 s."""

SHUTTING_DOWN: Final = POWER_LOSS + _seconds(noticed_after(SHUTDOWN_SECONDS) - noticed_after(DETACH_SECONDS) + 4)
"""The same for an instance that keeps its volume while it shuts down: 112 s.

Kubernetes polls the detach with growing pauses too, which are 4 s longer by then.
"""

REPLACED: Final = NODE_NOT_READY + _seconds(20)
"""Dead node -> its broker's replacement pod has a node."""

DEFAULT_CLIENTS_BACK: Final = _seconds(360)
"""New leaders serve -> clients at their defaults have found them. librdkafka refreshes its metadata every 5 minutes."""

READINESS_CHECKED: Final = _seconds(90)
"""An operator starts -> the condition FailoverReady has the results of its checks."""

TAKEN_OVER_IN_BUCKET: Final = NODE_NOT_READY + _seconds(40)
"""Node killed, and tainted once NotReady -> every partition takes records, with the dead broker's WAL in S3."""

TAKEN_OVER_BY_TAINT: Final = TAKEN_OVER_IN_BUCKET + CLOUD_MOVE
"""The same with 256 MiB in a WAL on a volume."""

TAKEN_OVER_BY_DETACH: Final = NODE_NOT_READY + _seconds(100) + CLOUD_MOVE
"""The same where the VolumeAttachment is deleted: the controller manager needs 13 to 60 s for it."""

TAKEN_OVER_BY_KUBERNETES: Final = _seconds(560) + CLOUD_MOVE
"""The same where Kubernetes alone acts: it removes the pods of a deleted node after a minute, attachments after six."""

TAKEN_OVER_UNWRITTEN: Final = NODE_NOT_READY + _seconds(230) + CLOUD_MOVE
"""The same where each write of the status fails after 10 s; the operator may die with the node, holding a longer Lease."""

ZONE_TAKEN_OVER: Final = _seconds(90)
"""A zone is cut off -> every partition takes records, with the WALs in S3. This is a promise of the product."""

LEADERS_FOUND: Final = _seconds(30)
"""New leaders serve -> clients that refresh their metadata every 10 s write to them, although the old ones never respond."""

ZONE_BACK: Final = _seconds(90)
"""A zone is reconnected -> its brokers are healthy again."""

LEASE_STRETCHED: Final = _seconds(60)
"""Writes of the Lease take 5 s -> the operator has restarted, and has written a longer one."""

FIRST_MESSAGE: Final = _seconds(60)
"""Operator there, resource applied -> records are acknowledged."""

ROLLED: Final = _seconds(180)
"""Spec changed -> every broker is restarted and healthy."""

CORRECTED: Final = _seconds(150)
"""A wrong endpoint is corrected -> condition Ready. Unready brokers are left alone for 60 s and then restarted."""

FOLLOWED: Final = _seconds(300)
"""The store has moved and the endpoint is changed -> three healthy brokers.

Each fails for 60 s, then they restart one by one.
"""

WATERMARK_SHARE: Final = _seconds(180)
"""Utilisation crosses the high mark -> a new broker carries its share: a window of 60 s, a start, a rebalance."""

WATERMARK_IN: Final = _seconds(240)
"""Utilisation falls below the low mark -> fewer brokers are wanted, with a window and a pause of 60 s each."""

AUTOSCALED: Final = _seconds(360)
"""Traffic changes -> an HPA has the brokers that it wants.

The status is updated once a minute, and the HPA waits a minute.
"""

SET: Final = _seconds(10)
"""A setting that brokers take at run time is changed in the spec -> every broker has it."""

SURVIVOR_TOOK_OVER: Final = _seconds(20)
"""A regional broker loses power while no operator runs -> a new producer writes to all partitions."""

COPY_TAKEN_OVER: Final = _seconds(15)
"""Power loss of a broker that is not the controller -> copied partitions, groups and transactions work. A product promise."""

COPY_AFTER_ZONE: Final = _seconds(25)
"""The same when one of three zones is cut off."""

REGIONAL_AFTER_ZONE: Final = _seconds(45)
"""One of three zones is cut off -> regional topics take records, and groups commit."""
