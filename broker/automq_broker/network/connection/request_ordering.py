"""The ordering rules for pipelined requests on one connection: a later request sees the effects of earlier ones.

Kafka processes one request per connection at a time. Here a response may wait for the WAL or the bucket, so requests
run concurrently wherever their responses cannot reveal the order. Responses are always sent in request order.
"""

from typing import Final

from automq_broker.wire.index import ALL_APIS

_PRODUCE, _FETCH, _LIST_OFFSETS, _OFFSET_FOR_LEADER_EPOCH, _DESCRIBE_LOG_DIRS, _DESCRIBE_PRODUCERS = 0, 1, 2, 23, 35, 61
_CREATE_TOPICS, _DELETE_TOPICS, _DELETE_RECORDS, _CREATE_PARTITIONS = 19, 20, 21, 37
_DELETE_GROUPS, _OFFSET_DELETE = 42, 47
_ALTER_CONFIGS, _ELECT_LEADERS, _INCREMENTAL_ALTER_CONFIGS = 33, 43, 44
_ALTER_PARTITION_REASSIGNMENTS, _UNREGISTER_BROKER, _SASL_AUTHENTICATE, _ALTER_USERS = 45, 64, 36, 51
_CREATE_ACLS, _DELETE_ACLS, _ALTER_QUOTAS = 30, 31, 49
_ALTER_SHARE_OFFSETS, _DELETE_SHARE_OFFSETS = 91, 92
_SASL_HANDSHAKE = 17

_MANY_AT_ONCE: Final = (
    _CREATE_TOPICS,
    _DELETE_TOPICS,
    _DELETE_RECORDS,
    _CREATE_PARTITIONS,
    _OFFSET_DELETE,
)
"""Changes that are decided in arrival order. Several requests of the same API may run together and share a commit."""

_ONE_AT_A_TIME: Final = (
    _DELETE_GROUPS,
    _ALTER_CONFIGS,
    _ELECT_LEADERS,
    _INCREMENTAL_ALTER_CONFIGS,
    _ALTER_PARTITION_REASSIGNMENTS,
    _UNREGISTER_BROKER,
    _SASL_HANDSHAKE,
    _SASL_AUTHENTICATE,
    _ALTER_USERS,
    _CREATE_ACLS,
    _DELETE_ACLS,
    _ALTER_QUOTAS,
    _ALTER_SHARE_OFFSETS,
    _DELETE_SHARE_OFFSETS,
)
"""Changes that are computed from the state at their arrival, and therefore run alone.

A login is one of them: it changes what the client may request, and a failed login closes the connection.
"""

_OTHER, _APPENDS, _ENDS = 1, 2, 4
_CHANGES: Final = {key: 8 << place for place, key in enumerate(_MANY_AT_ONCE + _ONE_AT_A_TIME)}
_ANY_CHANGE: Final = sum(_CHANGES.values())
_ALL: Final = _OTHER | _APPENDS | _ENDS | _ANY_CHANGE

_WAITS_FOR: Final = {
    _PRODUCE: _ANY_CHANGE | _ENDS,
    **dict.fromkeys(
        (_FETCH, _LIST_OFFSETS, _OFFSET_FOR_LEADER_EPOCH, _DESCRIBE_LOG_DIRS, _DESCRIBE_PRODUCERS),
        _ANY_CHANGE | _APPENDS,
    ),
    **dict.fromkeys(_ONE_AT_A_TIME, _ALL),
    **{key: _ALL & ~_CHANGES[key] for key in _MANY_AT_ONCE},
}

KINDS: Final = dict.fromkeys(ALL_APIS, _OTHER) | {_PRODUCE: _APPENDS, _LIST_OFFSETS: _ENDS} | _CHANGES
"""The kind of each API as one bit. A connection tracks its unfinished requests as the union of their bits."""

SLICED: Final = _ALL + 1
"""The kind of a request of any API while it is decoded, handled or encoded in slices.

Every later request waits for it. So handlers take effect in arrival order, and a connection builds one large response at
a time.
"""

WAITS_FOR: Final = {key: _WAITS_FOR.get(key, _ANY_CHANGE) | SLICED for key in ALL_APIS}
"""The kinds of earlier requests that each API waits for. COST: tables and bit masks, because every request checks them."""
