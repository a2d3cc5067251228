"""Reconciles the AutoMQTopic, AutoMQUser and AutoMQLink resources with the topics, users and links of a Kafka cluster.

The code calls these resources entities. Each kind has a package: `topics`, `users` and `links`. There, `reconciler`
runs one reconcile, and `actions` calls the admin API.

There is one `reconciler.EntityReconciler` for each cluster and kind. `resources` reads all resources that name the
cluster and writes their changed statuses and finalizers. `conditions` has the Ready condition and settles conflicts
between resources. Resources from other namespaces must pass `namespace_policy` first. A refused resource counts as
absent: its user is deleted, and its topic stays.
"""
