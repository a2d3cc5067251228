"""Copies the offsets of a link's consumer groups, and moves each group here once.

A link covers the groups that it selects, and the other readers of its topics once `unnamed` has copied their offsets.
A covered group is followed until it is recorded as moved. Its coordinator does all the work. It copies the source's
offsets every few seconds (`sync`), and makes the group's clients retry. Each such retry starts a check of the source
(`mover`). The same applies to a moved group's offsets in the topics that were linked after its move. `service` runs
both for every link and answers the admin API, and `local` reads and writes this broker's groups.
`link.rules.groups` has the rules.
"""
