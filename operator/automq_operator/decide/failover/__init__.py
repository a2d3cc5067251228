"""Plans the recovery of failed brokers.

`planner.TABLE` lists the stages. `broker_state` gathers the facts about one broker and `pass_state` the limits across
brokers. The actions are in `takeover` (recover the WAL elsewhere), `start_broker` (start the broker on its own volume),
`stalled_brokers`, `init_containers` and `adopter_fallback`. `progress` records the stages, `hosts` the nodes' cloud
instances, and `scaled_away` handles brokers that died and were then scaled away. `silence` times the brokers whose WAL
needs no proof of death, `detach` forces a detach that hangs, and `zone_outage` reports an unreachable zone.

A takeover has two triggers: a proof of death, or silence if the WAL is in a bucket or on an exclusive volume.
The controller usually gives a WAL in a bucket to a surviving broker first, and `survivor` waits for that.

Each stage follows from what is observed, so the next operator continues a takeover even if the persisted state is lost:

1. `GrantRescue` (POST `/v1/rescue`): the controller issues a new broker epoch, which fences the dead broker. If that
   was the active controller, the broker that gets the request tries to succeed it at once.
2. `CreateAdopter`: `automq adopt` runs where the volume can be attached, and follows the metadata.
3. The adopter checks the node and the volume, writes the new epoch into the WAL, and scans it.
4. The adopter takes the next leader epochs if the cluster has transactions. It uploads the records, closes the
   partitions and marks the WAL clean. While some partitions wait for their producer state, those already uploaded are
   closed and reassigned first.
5. The controller commits the end of the takeover together with the reassignment. Surviving brokers open the partitions
   at the next epoch.
6. `StartBroker` starts the broker with a clean WAL.
"""
