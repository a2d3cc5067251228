#!/bin/sh
# Creates the kind cluster `automq`, loads this checkout's images onto it, and runs examples/kind/first-record.sh there.
# `make kind` runs it and sets TAG; the arguments go to `docker build`.
set -eu
cd "$(dirname "$0")/.."

missing=
for program in docker kind kubectl helm; do
  command -v "$program" >/dev/null 2>&1 || missing="$missing $program"
done
[ -z "$missing" ] || { echo "make: install these programs first:$missing" >&2; exit 1; }
docker info >/dev/null 2>&1 || { echo "make: no Docker engine answers; start Docker (docker info says why)" >&2; exit 1; }

BUILDER=docker REGISTRY='' PLATFORMS='' tools/images.sh build "$@"

# A separate kubeconfig leaves the user's current context unchanged, and keeps the commands below away from other clusters.
mkdir -p .cache
export KUBECONFIG="$PWD/.cache/kind.kubeconfig"
unset HELM_KUBECONTEXT HELM_KUBEAPISERVER
if kind get clusters | grep -qx automq; then
  kind export kubeconfig --name automq
else
  kind create cluster --name automq --wait 3m
fi
kind load docker-image --name automq "automq/broker:$TAG" "automq/operator:$TAG" "automq/tables:$TAG"

examples/kind/first-record.sh

cat <<TEXT

The cluster is running. To look at it, and to delete it with all its records:

  export KUBECONFIG='$KUBECONFIG'
  kubectl -n kafka get amq,amqu,pods
  kind delete cluster --name automq
TEXT
