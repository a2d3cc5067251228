"""The console's Kafka client, built on `kafka_client`.

`client` pools the connections of one user, and `offsets` wraps ListOffsets.
"""
