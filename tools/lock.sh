#!/bin/sh
# Writes requirements.txt from pyproject.toml, and checks that every pinned package has a wheel on the supported systems.
# `make lock` runs it. Versions stay as they are unless an option such as --upgrade or --upgrade-package NAME is given.
#
#   tools/lock.sh UV [OPTIONS OF uv pip compile]
set -eu
cd "$(dirname "$0")/.."
uv=$1
shift

compile() { "$uv" pip compile --quiet --all-extras --group install pyproject.toml "$@" >/dev/null; }

compile --universal --python-version 3.11 --generate-hashes --no-annotate --custom-compile-command 'make lock' \
  --output-file requirements.txt "$@"

export MACOSX_DEPLOYMENT_TARGET=13.0
for platform in x86_64-manylinux_2_28 aarch64-manylinux_2_28 aarch64-apple-darwin x86_64-apple-darwin; do
  for version in 3.11 3.12 3.13 3.14; do
    compile --constraints requirements.txt --only-binary :all: --python-platform $platform --python-version $version || {
      echo "make: a package has no wheel for Python $version on $platform. Limit it under [tool.uv] in pyproject.toml." >&2
      exit 1
    }
  done
done
