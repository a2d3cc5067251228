"""Creates, changes and deletes Kafka topics to match the AutoMQTopic resources.

`reconciler` compares all AutoMQTopics with one list from GET `/v1/topics`. `planner` finds the differences, and
`actions` sends them in batches to POST `/v1/apply-topics`. A topic's id shows whether the operator created it
(`topic_ids`). While a resource has lost a topic, the reconciler also reads GET `/v1/trash`, and `trash` decides on
restores. `pending_links` makes AutoMQTopics wait for a new link.
"""
