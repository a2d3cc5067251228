"""Seeds in which a user makes two mistakes and undoes them in either order, with one broker or several.

Three such stories run at once, each with its own topic and groups. The user speaks Kafka's protocol to the real handlers, with
the calls that the console and the commands use. Consumers read between the steps. In half of the seeds, a link copies everything to
a standby, which is one more broker with its own bucket and faults. Half of the stories have an erasure between two steps.

- M1: A topic serves exactly the records that the mistakes so far have left, and all of them after both undos.
- M2: An undo puts a group where it stood, or at the log start if that is higher. No other step moves a group.
- M3: After both undos, the list of groups that missed records has every record that a group has passed and never read.
  It has no other record, unless the group was rewound and then jumped over it.
- M4: An undo that cannot be complete says so, and is complete when it is repeated after the other undo.
- M5: The standby has the primary's records, start offsets and group offsets. Only the deletion of a topic may fail its copy.
- M6: An erasure changes no topic that it does not select, and leaves what can be undone.
- M7: After an erasure without problems, the bucket has no purged record of a topic that it selects.

`model` has the expected state, `mistakes` the steps that change it, and `story` their order and the checks.
"""
