"""Builds a broker's validated settings from its properties file, environment, command line and dynamic configs.

`settings.sources` reads the properties file (parsed by `kernel.properties`), the environment, options and dynamic
configs. `load` sorts and validates the values. `ignored_keys` decides which Kafka and AutoMQ settings are ignored or
rejected, using the lists in `ignored_kafka_keys` and `other_keys`.
"""
