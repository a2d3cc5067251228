"""Handlers of the consumer group and streams group APIs.

`classic` serves membership in the classic protocol, `consumer` the protocol of KIP-848, and `streams_heartbeat` and
`streams_describe` that of KIP-1071. `offsets` and `offset_fetch` serve committed offsets, and `admin` lists, describes
and deletes groups. `group_rows` and `offset_rows` build large responses in steps.

A handler authorizes and validates a request, then passes it to `coordinators.groups.GroupCoordinators`, which finds the
state machine of the group's `__consumer_offsets` partition. The response is sent once the records that it depends on
are durable.
"""
