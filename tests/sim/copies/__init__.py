"""Seeds in which some topics have a second copy, on brokers with disks in two or three zones.

`scenarios` plays the failures that copies are for, `faults` adds random ones, and `witness` has the checks of the state.

- S1: The follower that the metadata name has every visible batch that the bucket lacks, once that has reached its floors.
- S2: A stream is closed only with every record that a client could see, and its old leader shows no later one.
- S3: The loss of a volume, node or zone loses no record of a partition whose follower had a complete copy.
- S4: Such a partition is soon open elsewhere, without the operator. After a heal, every copy is soon complete again.
- S5: With three members, a write with acks=all to a strict topic is never acknowledged with one copy.
- S6: A zonal batch is acknowledged as soon as the disk has it.
- S7: A leader whose follower has taken over cannot prove that it leads, and no takeover follows the WAL's next holder.
- S8: In the end, followers free what the bucket has, and no stream stays held back or has an outdated flag.

A destroyed volume may lose the records of zonal partitions, and of copied ones whose copy was incomplete or was lost too.
The run counts both, and forgets only those records.
"""
