"""Runs cluster links, which copy topics from another Kafka cluster with the same offsets.

`metadata.links` has the stored state, and `links` the rules that need no I/O.
"""
