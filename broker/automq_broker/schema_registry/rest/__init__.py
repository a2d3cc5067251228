"""Serves Confluent's REST API of the schema registry on every broker.

`server` takes HTTP requests from `network.http` and authenticates them with `logins`. `service` passes each request to
the leader of `_schemas`, where `api` checks the caller's `rights` and runs the operation. The broker's own components
call `service` directly.
"""
