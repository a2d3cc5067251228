"""Carries out the actions that the operator has decided on, by calling the Kubernetes API and the brokers' admin API.

`steps` dispatches each step: `brokers` changes broker pods and StatefulSets, `pods` handles adopters and dead nodes,
`objects` applies and deletes manifests, and `certificates` and `signing` write the CA and certificates. `connect`
creates the admin API client, and `write_scheduler` spreads writes that hang over several reconciles. `lease` is the
operator's leader election.

Any call may be repeated or arrive late. So each delete names a uid, and each patch tests that the object is still the
one that was observed.
"""
