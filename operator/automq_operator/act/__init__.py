"""Carries out the actions that the operator has decided on, by calling the Kubernetes API and the brokers' admin API.

`steps` dispatches each step: `brokers` changes broker pods and StatefulSets, `pods` handles adopters and dead nodes,
`objects` applies and deletes manifests, and `certificates` and `signing` write the CA and certificates. `topics` and
`users` send batched changes to the brokers, and `links` changes links. `lease` is the operator's leader election.

Any call may be repeated or arrive late. So each delete names a uid, and each patch tests that the object is still the
one that was observed.
"""
