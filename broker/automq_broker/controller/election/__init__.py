"""Elects a new active controller among the brokers when the current one fails or is cut off from them.

- `candidate` follows the active controller, and succeeds it when the head stops changing.
- `leader_discovery` asks other brokers for the controller while the local image is stale, because this broker may be
  the only one that cannot reach the bucket.
- `check_quorum` makes a controller release leadership if it hears no broker, or has fenced most of them.
- `candidate_priority` lets the fenced brokers take it if more of them reach each other than currently serve.
- `required_levels` keeps a starting broker from becoming a candidate beside brokers of a release that is too old.
"""
