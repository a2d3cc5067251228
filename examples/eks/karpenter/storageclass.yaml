# WAL volumes through the EBS CSI driver add-on. See docs/get-started/eks.md.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: automq-wal
provisioner: ebs.csi.aws.com
parameters:
  type: gp3
  encrypted: "true"
  # The operator's IAM role may detach only volumes with this tag.
  tagSpecification_1: automq.io/wal=true
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
