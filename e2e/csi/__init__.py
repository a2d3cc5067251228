"""A fake of the EBS CSI driver: files are volumes, and loop devices are attached disks.

The real external-attacher drives it, so VolumeAttachments are Kubernetes' own. Like EBS, it refuses a second
attachment, another zone, and a detach while the node still holds the disk. Only a forced detach through EC2 takes such
a disk. Every mount checks that no other node has the disk open, and records a VIOLATION event otherwise.
"""
