#!/bin/sh
# Builds, checks or pushes the images of the broker, the operator and the table worker, for `make images check-images push`.
#
#   tools/images.sh build [OPTIONS OF THE BUILDER]
#   tools/images.sh check
#   tools/images.sh push
#
# BUILDER    docker, podman or buildah
# TAG        the images' tag
# REGISTRY   where the images go; empty: local images for this machine's platform
# PLATFORMS  comma-separated; with a REGISTRY the default is linux/amd64,linux/arm64
# PUSH_ARGS  options for the push, such as --tls-verify=false for podman and buildah
#
# Each platform is built as an image of its own, TAG-ARCH, and the push joins them under TAG. Docker's classic image store
# cannot hold a multi-platform image, and this way needs no other buildx driver.
set -eu
cd "$(dirname "$0")/.."
NAMES="broker operator tables"

fail() {
  echo "make: $*" >&2
  exit 1
}

is_docker() { [ "$(basename "$BUILDER")" = docker ]; }

# The name of image $1 for platform $2: linux/arm64 gives REGISTRY/automq/$1:TAG-arm64.
platform_image() { echo "$REGISTRY/automq/$1:$TAG-$(echo "${2#linux/}" | tr / -)"; }

# Builds image $1 with the options that follow.
build_image() {
  dockerfile=Dockerfile.$1
  shift
  if [ "$dockerfile" = Dockerfile.tables ]; then
    dockerfile=Dockerfile.broker
    set -- --build-arg EXTRAS=broker,tables "$@"
  fi
  if ! is_docker; then
    "$BUILDER" build --layers --file "$dockerfile" "$@" .
  elif [ -n "$PLATFORMS" ]; then
    "$BUILDER" buildx build --load --file "$dockerfile" "$@" .
  else
    "$BUILDER" build --file "$dockerfile" "$@" .
  fi
}

build_local() {
  case $PLATFORMS in *,*) fail "several PLATFORMS need a REGISTRY" ;; esac
  for name in $NAMES; do
    # Kubernetes looks for automq/NAME under this full name; podman and buildah would put localhost/ before a short one.
    image=docker.io/automq/$name
    build_image "$name" ${PLATFORMS:+--platform "$PLATFORMS"} --tag "$image:$TAG" --tag "$image:latest" "$@"
  done
  echo "Built automq/broker:$TAG, automq/operator:$TAG and automq/tables:$TAG."
}

build_for_registry() {
  for platform in $platforms; do
    for name in $NAMES; do
      build_image "$name" --platform "$platform" --tag "$(platform_image "$name" "$platform")" "$@" ||
        fail "the $name image for $platform was not built. After \"exec format error\", install QEMU's binfmt handlers" \
          "or set PLATFORMS to this machine's platform (docs/deploy/install.md, Install)"
    done
  done
}

# Runs tools/check_image.py in image $2, which contains program $1.
check_image() {
  if [ "$(basename "$BUILDER")" = buildah ]; then
    container=$("$BUILDER" from --pull-never "$2")
    status=0
    "$BUILDER" run "$container" python - "$1" <tools/check_image.py || status=$?
    "$BUILDER" rm "$container" >/dev/null
    return $status
  fi
  "$BUILDER" run --rm --interactive --pull never --network none --read-only --tmpfs /tmp --cap-drop ALL \
    --entrypoint python "$2" - "$1" <tools/check_image.py
}

check_all() {
  for name in $NAMES; do
    images=docker.io/automq/$name:$TAG
    [ -z "$REGISTRY" ] || images=$(for platform in $platforms; do platform_image "$name" "$platform"; done)
    for image in $images; do check_image "$name" "$image" || fail "$image does not work"; done
  done
}

# Pushes the platforms of image $1 and the list that joins them.
# shellcheck disable=SC2086 # PUSH_ARGS is a list of options.
push_image() {
  name=$1
  target=$REGISTRY/automq/$name:$TAG
  set --
  for platform in $platforms; do set -- "$@" "$(platform_image "$name" "$platform")"; done
  if is_docker; then
    for image; do "$BUILDER" push $PUSH_ARGS "$image"; done
    "$BUILDER" buildx imagetools create --tag "$target" "$@"
  else
    list=localhost/automq/$name-platforms:$TAG
    "$BUILDER" manifest rm "$list" >/dev/null 2>&1 || true # An earlier push may have left it.
    "$BUILDER" manifest create "$list"
    for image; do "$BUILDER" manifest add "$list" "containers-storage:$image"; done
    "$BUILDER" manifest push --all --rm $PUSH_ARGS "$list" "docker://$target"
  fi
}

print_install() {
  values="--set image.registry=$REGISTRY --set brokerImage.registry=$REGISTRY"
  grep -qxF "appVersion: $TAG" charts/automq-operator/Chart.yaml ||
    values="$values --set-string image.tag=$TAG --set-string brokerImage.tag=$TAG"
  echo
  echo "Pushed broker:$TAG, operator:$TAG and tables:$TAG to $REGISTRY/automq for $PLATFORMS. Install the operator with:"
  echo
  echo "  helm install automq-operator charts/automq-operator -n automq-system --create-namespace $values"
}

action=$1
shift
REGISTRY=${REGISTRY%/}
[ "$action" != push ] || [ -n "$REGISTRY" ] || fail "name your registry: make images push REGISTRY=registry.example"
if [ -n "$REGISTRY" ]; then
  case $REGISTRY in *://*) fail "write REGISTRY without a scheme: ${REGISTRY#*://}" ;; esac
  # Docker and containerd read any other first component as an account on Docker Hub.
  case ${REGISTRY%%/*} in
    *.* | *:* | localhost) ;;
    *) fail "REGISTRY must begin with a host name, as in ghcr.io/$REGISTRY" ;;
  esac
  PLATFORMS=${PLATFORMS:-linux/amd64,linux/arm64}
fi
[ -n "$BUILDER" ] || fail "neither docker, podman nor buildah works here; set BUILDER"
platforms=$(echo "$PLATFORMS" | tr , ' ')

if [ "$action" = push ]; then
  for each in $NAMES; do push_image "$each"; done
  print_install
elif [ "$action" = check ]; then
  check_all
elif [ -n "$REGISTRY" ]; then
  build_for_registry "$@"
else
  build_local "$@"
fi
