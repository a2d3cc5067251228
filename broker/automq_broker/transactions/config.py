"""The transaction coordinator's timeouts and limits. `assembly` derives them from the broker's settings."""

from dataclasses import dataclass

EPOCH_PER_TRANSACTION = 2
"""transaction.version under which each transaction has an epoch of its own (KIP-890)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionConfig:
    """The transaction coordinator's limits and intervals, with Kafka's defaults."""

    timeout_ms_max: int = 900_000
    """transaction.max.timeout.ms: the longest timeout that a producer may request."""

    request_wait_ms: int = 1000
    """How long a request waits for its id's change in flight before it gets CONCURRENT_TRANSACTIONS.

    Kafka does not wait, which costs 20 to 100 ms each time that a producer is faster than its last transaction's
    markers.
    """

    add_wait_ms_max: int = 25_000
    """The longest such wait of AddPartitionsToTxn and AddOffsetsToTxn. Most clients' requests time out after 30 s or more.

    librdkafka counts a refused request as the start of a transaction. If the application then aborts, EndTxn finds only
    the committed transaction before it, and INVALID_TXN_STATE is fatal. With one epoch per transaction, an abort is
    always valid, so partitions that are added by their first records need no longer wait.
    """

    expiration_ms: int = 7 * 24 * 3600 * 1000
    """transactional.id.expiration.ms: an id that no producer used for so long is forgotten."""

    expiration_check_ms: int = 3_600_000
    """transaction.remove.expired.transaction.cleanup.interval.ms"""
