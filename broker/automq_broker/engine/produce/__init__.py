"""The produce path: validates record batches, appends them to the WAL and acknowledges them when they are durable.

1. `fast_path` appends the usual batches in one loop: valid, next in their producer's sequence, and with free WAL space.
2. Every other batch goes through `Engine.append`, in request order. It may wait for the transaction coordinator
   (`engine.txn_verification`), record validation (`validator`), producer state (`engine.producer_state.loader`)
   or WAL space (`backpressure`). `header_check` verifies its header and CRC, and `log.partition.PartitionLog.prepare`
   assigns its offsets.
3. On both paths, `appender.Appender.write` copies the batch once, into aligned memory (`wal.writer`).
4. At the end of the event loop iteration, `Appender._kick` submits one write group to the device.
5. `Appender.written` advances the high watermark and fills the tail cache once per partition, acknowledges in order,
   and wakes fetches. Responses are sent in the same iteration, so no newer request delays an ack.

`schema_check` is the validator's check of schema ids. `marker_writer` appends transaction markers. `sender` detects
producers that disconnected while their batch waited. `offset_limit` bounds the offsets that only the WAL has.
"""
