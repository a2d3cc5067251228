"""The controller's rules that accept or refuse each requested metadata change and produce its metadata records.

They are comparable to the control managers of Kafka's controller.

`nodes`, `topics`, `trash`, `streams` and `objects` have one function per command, which reads the state and returns a
`Decision` or raises a refusal. `reassignment` moves the partitions of stopped or fenced brokers. `producer_ids` and
`producer_id_floors` prevent the reuse of producer ids and epochs after a loss. `failovers` records their history.
"""
