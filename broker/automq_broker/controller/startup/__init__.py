"""Startup checks that stop a broker whose registration would be refused or whose bucket is a copy of the cluster's.

They run before the process's first metadata command.

`preflight` fails a registration early if the controller would refuse it. `bucket_identity` refuses a bucket that is a
copy of a running cluster's bucket. `first_term` refuses an outdated head, and an unsafe store for a new cluster.
"""
