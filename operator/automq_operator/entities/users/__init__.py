"""Gives each AutoMQUser its login, ACLs and quotas.

`reconciler` parses the AutoMQUsers (`resources`) and has `logins` write each user's Secret (`secrets`, `credentials`,
`manifests.client_secret`). `actions` then sends all users to POST `/v1/users`, which changes only what differs. Brokers
receive password verifiers, never passwords. `owners` records which resource a user belongs to.
"""
