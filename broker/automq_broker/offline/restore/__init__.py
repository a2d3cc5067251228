"""`automq restore`: creates a new cluster from a restore point, in an empty prefix. The source is only read.

`run` has the order of the steps:

1. The plan is stored under `meta/restore`. Brokers refuse the prefix from then on, and a later run resumes that plan.
2. `selection` chooses the topics, and the ranges that are kept of each object.
3. The objects are copied with the new cluster id. `extraction` rewrites those that hold other topics too, or are damaged.
4. `gaps` replaces the damaged ranges, if the user accepts their loss.
5. `log_ends` aborts the open transactions, deletes the transactional ids, and appends the records of `groups`.
6. `new_metadata` builds the state, and `next_offsets` adds the offsets that new records skip. It is stored as a snapshot.
   Then the head is written, and the plan is deleted.

Every object depends only on the plan, the point and its damage, and none is overwritten. So runs may be killed, and
may overlap.
"""
