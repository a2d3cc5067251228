"""The cost model: what a workload costs on AutoMQ and on Apache Kafka, with the formula behind each figure. It does no I/O.

`report` is the entry point. It takes a `workload` and `prices`, sizes each system (`automq`, `kafka`, `msk`) and builds
its bill from `line_items`. `relay` and `copies` add the items of the relays and of second copies, and `zones` prices the
measured traffic between zones by topic and client. `attribution` divides a bill among topics, prefixes and users.
`break_even` finds the load below which Kafka is cheaper. `terms` records the formulas, and `claims` checks published figures.
"""
