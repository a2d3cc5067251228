"""Checks whether each broker could fail over unattended right now, and finds what is missing.

`checks` makes the checks. `node_fit` applies the scheduler's rules to decide whether a node could run an adopter.
"""
