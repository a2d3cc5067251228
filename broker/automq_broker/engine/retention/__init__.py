"""Deletes records and objects: retention, DeleteRecords and object garbage collection.

`enforcer` advances log start offsets by time and size, and `delete_records` advances them on request. Both change only
the metadata. `recent_changes` decides what they only hide, and `hidden_records` deletes that later.

`object_gc` runs on the active controller and deletes unreferenced objects from the bucket after a grace
period. `trash_purger` runs there too, and removes trashed topics at their deadlines. `point_gc` expires
restore points.
"""
