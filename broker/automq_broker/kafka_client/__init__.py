"""The parts of an asyncio Kafka client that links, the console and inter-broker calls share. They use the broker's codec.

`connection` sends requests, `sasl` authenticates, `properties` turns client properties into addresses, a login and
the context of `tls`, and `java_properties` reads Java's trust stores and key stores for it. The caller pools and retries.
"""
