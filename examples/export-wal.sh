#!/bin/bash
# Runs `automq wal export` in a pod that mounts a released WAL volume. See docs/operate/zone-loss.md.
#
#   export-wal.sh NAMESPACE BROKER_POD PERSISTENT_VOLUME TOPIC [USER_SECRET]
#
# The pod is a copy of BROKER_POD, which may be any broker of the cluster, so it has the brokers' image, settings and access to
# the bucket. USER_SECRET is the Secret of an AutoMQUser that may write to TOPIC and alter its configs, if clients log in.
# The script needs kubectl and jq. It leaves the volume unchanged, and bound to the PVC export-PERSISTENT_VOLUME.
set -euo pipefail
if (($# < 4 || $# > 5)); then
  sed -n 2,8p "$0" >&2
  exit 2
fi
namespace=$1 broker=$2 volume=$3 topic=$4 secret=${5:-}
name=export-$volume
kube() { kubectl --namespace "$namespace" "$@"; }

template=$(kube get pod "$broker" -o json)
cluster=$(jq -r '.metadata.labels["app.kubernetes.io/instance"]' <<<"$template")
bootstrap=$(kube get amq "$cluster" -o 'jsonpath={.status.bootstrap}')
disk=$(kube get pv "$volume" -o json)

if [[ $(jq -r .spec.claimRef.name <<<"$disk") != "$name" ]]; then
  if [[ $(jq -r .status.phase <<<"$disk") != Released ]]; then
    echo "PersistentVolume $volume is not Released. Delete its broker's PVC and pod first, and wait for that." >&2
    exit 1
  fi
  kube patch pv "$volume" --type merge --patch "$(jq -n --arg name "$name" --arg namespace "$namespace" \
    '{spec: {claimRef: {name: $name, namespace: $namespace, uid: null, resourceVersion: null}}}')"
  kube wait "pv/$volume" --for 'jsonpath={.status.phase}=Available' --timeout 2m
fi
jq --arg name "$name" '{
  apiVersion: "v1", kind: "PersistentVolumeClaim", metadata: {name: $name},
  spec: {
    volumeName: .metadata.name, storageClassName: (.spec.storageClassName // ""), volumeMode: .spec.volumeMode,
    accessModes: .spec.accessModes, resources: {requests: {storage: .spec.capacity.storage}}
  }
}' <<<"$disk" | kube apply -f -
kube wait "pvc/$name" --for 'jsonpath={.status.phase}=Bound' --timeout 2m

# The copy has no labels, so no Service sends it clients. The volume decides its zone.
kube delete pod "$name" --ignore-not-found
jq --arg name "$name" --arg topic "$topic" --arg bootstrap "$bootstrap" --arg secret "$secret" '
  .metadata.labels["apps.kubernetes.io/pod-index"] as $id
  | (.spec.containers[] | select(.name == "broker")) as $broker
  | {apiVersion: "v1", kind: "Pod", metadata: {name: $name}, spec: .spec}
  | del(.spec | .nodeName, .hostname, .subdomain, .affinity, .topologySpreadConstraints, .initContainers, .ephemeralContainers,
      .readinessGates, .nodeSelector["topology.kubernetes.io/zone"])
  | .spec.restartPolicy = "Never"
  | (.spec.volumes[] | select(.name == "wal") | .persistentVolumeClaim.claimName) = $name
  | .spec.containers = [$broker
      | del(.ports, .startupProbe, .livenessProbe, .readinessProbe)
      | .resources = {requests: {cpu: "100m", memory: "256Mi"}, limits: {memory: "2Gi"}}
      | (.env[] | select(.name == "NODE_ID")) = {name: "NODE_ID", value: $id}
      | (.volumeMounts[] | select(.name == "wal") | .readOnly) = true
      | .args = ["wal", "export", "--config", .args[2], "--to-topic", $topic]]
  | if $secret == "" then .spec.containers[0].args += ["--bootstrap-server", $bootstrap] else
      .spec.volumes += [{name: "export-user", secret: {secretName: $secret}}]
      | .spec.containers[0].volumeMounts += [{name: "export-user", mountPath: "/etc/export-user", readOnly: true}]
      | .spec.containers[0].args += ["--command-config", "/etc/export-user/client.properties"]
    end' <<<"$template" | kube create -f -

echo "Waiting for pod $name. If it stays Pending, see: kubectl -n $namespace describe pod $name"
until phase=$(kube get pod "$name" -o 'jsonpath={.status.phase}') || exit; [[ $phase == Succeeded || $phase == Failed ]]; do
  sleep 1
done
kube logs "$name"
kube delete pod "$name"
[[ $phase == Succeeded ]]
