# Proposes the newest Python packages and the images' newest patch release of Python once a week.
# Dependabot updates the other dependencies.
# It needs the repository's setting "Allow GitHub Actions to create and approve pull requests".
name: Python dependencies

on:
  schedule:
    - cron: "43 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  upgrade:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      pull-requests: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make lock ARGS=--upgrade
      # Dependabot does not read an image from a build argument.
      - name: Raise the images' Python
        run: |
          version=$(docker run --rm docker.io/library/python:3.14-slim-bookworm printenv PYTHON_VERSION)
          sed -i -E "/^ARG BASE_IMAGE=/s/python:[0-9.]+-/python:$version-/" Dockerfile.broker Dockerfile.operator e2e/kind/Dockerfile.tools
      # GitHub starts no workflow for a pull request that this token opens, so a maintainer marks the draft as ready.
      - uses: peter-evans/create-pull-request@v7
        with:
          branch: upgrade-python-packages
          add-paths: |
            requirements.txt
            Dockerfile.broker
            Dockerfile.operator
            e2e/kind/Dockerfile.tools
          draft: always-true
          commit-message: Upgrade Python and its packages
          title: Upgrade Python and its packages
          body: The result of `make lock ARGS=--upgrade`, and the newest base image. Mark this pull request as ready for review to run the tests.
