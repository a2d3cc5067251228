"""Receives the metrics that Kafka clients push (KIP-714): decides what each should push, and keeps the last values.

`subscriptions` parses the subscriptions and matches them to clients, `otlp` decodes a push, and `receiver` keeps the
values. The stored values are bounded by a number of series, and expire when a client stops pushing.

This package does not know where subscriptions are stored or how the values are exposed.

A push may have 5000 series, each with 512 characters of name and attributes. A silent client's values stay for three
intervals, and at least a minute.
"""
