"""A fake of the EBS CSI driver: files are volumes, and loop devices are attached disks.

The real external-attacher drives it, so VolumeAttachments are Kubernetes' own. Like EBS, it refuses a second
attachment, another zone, and a detach while the node still holds the disk. Only a forced detach through EC2 takes such
a disk. Every mount checks that no other node has the disk open, and records a VIOLATION event otherwise.

A forced detach shrinks the node's loop device to less than one block, so every later read and write fails, also through
open descriptors. A volume of the class `regional` attaches in any zone, as on Azure. A class's parameters `throughput`
(MiB/s) and `iops` limit direct I/O; `gp3` has 125 and 3000. Ordinary users can open raw block devices, because containerd
runs with `device_ownership_from_security_context`.

`Disks.events` returns the timeline, and `Disks.inject` delays or fails calls. A test with a VIOLATION fails at its end.
"""
