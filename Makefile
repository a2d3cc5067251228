# AutoMQ for Kubernetes, in Python. `make` lists the targets.
# A fresh machine needs Python 3.11 to 3.14 and make; everything else is installed into .venv and .cache.

SUPPORTED = -c 'import sys; sys.exit(not (3, 11) <= sys.version_info[:2] <= (3, 14))' 2>/dev/null
PYTHON ?= $(firstword $(foreach p,python3 python3.14 python3.13 python3.12 python3.11,$(shell $(p) $(SUPPORTED) && echo $(p))))
NEEDS_PYTHON = "$(PYTHON)" $(SUPPORTED) || { echo "make: Python 3.11 to 3.14 is needed; install one, or set PYTHON=/path/to/python3" >&2; exit 1; }
VENV   := .venv
BIN    := $(VENV)/bin
STAMP  := $(VENV)/.installed
RUNS   := $(VENV)/.runs
INSTALL = $(NEEDS_PYTHON); "$(PYTHON)" tools/install.py --editable $(VENV)
LOCKED := pyproject.toml requirements.txt
TYPED  := broker operator tools e2e

# Many container images set this variable. Every broker and command would then compile its modules at each start.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
BUILDER ?= $(firstword $(foreach p,docker podman buildah,$(shell $(p) info >/dev/null 2>&1 && echo $(p))))
TAG     := $(shell sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml)
IMAGES   = BUILDER='$(BUILDER)' REGISTRY='$(REGISTRY)' PLATFORMS='$(PLATFORMS)' TAG='$(TAG)' tools/images.sh

.PHONY: help setup lock system-packages run compile test test-ci test-rotation test-all quick collect lowest differential kafka-tests sim chaos chaos-link chaos-tables soak lint fmt bench bench-cluster bench-scale bench-operator bench-tables e2e e2e-smoke docs docs-site check-version images check-images push push-charts kind clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / {printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: $(STAMP) ## create .venv and install the project with its test tools

$(STAMP): $(LOCKED)
	@echo "Installing the project and its test tools into $(VENV); the first time this takes a few minutes."
	@$(INSTALL) broker,operator,tables,dev --no-compile
	@touch $@

# `make run` skips the test tools, which take most of the installation time.
$(RUNS): $(LOCKED)
	@echo "Installing broker, operator and client commands; the first time this takes a minute or more."
	@$(INSTALL) broker,operator,clients
	@touch $@

$(VENV)/.e2e $(VENV)/.docs $(VENV)/.compile: $(VENV)/.%: $(LOCKED)
	@$(INSTALL) $* --no-compile
	@touch $@

lock: ## write requirements.txt after a change of pyproject.toml (ARGS=--upgrade takes the newest versions)
	@$(NEEDS_PYTHON); "$(PYTHON)" tools/install.py --only-dependencies .cache/lock lock
	@tools/lock.sh .cache/lock/bin/uv $(ARGS)

system-packages: ## install the Debian or Ubuntu packages of the other clients, Prometheus and Chromium (needs sudo)
	@.ci/packages

run: $(if $(wildcard $(STAMP)),$(STAMP),$(RUNS)) ## start three brokers on 127.0.0.1:9092 to 9094 with their data in ./data
	@exec $(BIN)/automq up --data ./data

compile: $(VENV)/.compile ## compile the broker's hot modules as in its image, which saves CPU time on small batches (needs a C compiler)
	@$(BIN)/python tools/compile_modules.py

test: $(STAMP) ## run the unit, process and client tests, and print the time per suite (ARGS="clients" runs one suite)
	@$(BIN)/python tools/run_tests.py --part test $(ARGS)

test-ci: $(STAMP) compile ## run the long tests that CI always adds to `make test`, partly on the compiled modules
	@$(BIN)/python tools/run_tests.py --part ci --compiled $(ARGS)

test-rotation: $(STAMP) compile ## run the further long tests, of which CI runs as many as its time allows
	@$(BIN)/python tools/run_tests.py --part rotation --compiled $(ARGS)

test-all: $(STAMP) ## run all tests, including more seeds, mutants, kill loops, chaos and the comparison with Kafka
	@$(BIN)/python tools/run_tests.py $(ARGS)

quick: $(STAMP) ## run the fast tests, for every change
	@$(BIN)/python tools/run_tests.py --part quick $(ARGS)

collect: $(STAMP) ## import the tests of every suite without running them, which finds an import that fails on this Python
	@$(BIN)/python -m pytest tests --collect-only -qq

lowest: ## test with the lowest versions of all dependencies that pyproject.toml allows
	@$(NEEDS_PYTHON)
	@"$(PYTHON)" tools/test_lowest.py

lint: $(STAMP) ## run ruff, strict mypy and the import checks, and compare generated files
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	MYPYPATH=tests $(BIN)/mypy $(TYPED)
	$(BIN)/lint-imports
	$(BIN)/python tools/check_generated.py

fmt: $(STAMP) ## format the code and apply ruff's fixes
	$(BIN)/ruff check --fix-only --quiet .
	$(BIN)/ruff format .

differential: $(STAMP) ## compare responses with Apache Kafka 4.4 field by field (needs a JDK and Maven)
	@$(BIN)/python -m pytest tests/clients/differential

kafka-tests: $(STAMP) ## run Apache Kafka's own integration tests against this broker (needs a JDK and Maven; ARGS="--help")
	@PYTHONPATH=tests $(BIN)/python -m kafka_tests.run $(ARGS)

sim: $(STAMP) ## run the deterministic simulator on new seeds for MINUTES=10, with one broker and with three
	@$(BIN)/automq sim --seed $$(date +%s) --seeds 1000000 --for $$(( ($(or $(MINUTES),10) + 1) / 2 )) --jobs 2
	@$(BIN)/automq sim --brokers 3 --seed $$(date +%s) --seeds 1000000 --minutes 0.5 --for $$(( ($(or $(MINUTES),10) + 1) / 2 )) --jobs 2

chaos: $(STAMP) ## inject faults into a loaded cluster for MINUTES=3 and check the clients' history (SEED=n repeats a run)
	@PYTHONPATH=tests $(BIN)/python -m chaos.run --minutes $(or $(MINUTES),3) $(if $(SEED),--seed $(SEED)) $(ARGS)

soak: $(STAMP) ## run one broker with mixed clients and a faulty bucket for MINUTES=2 and check every record (ARGS="--seed n")
	@PYTHONPATH=tests $(BIN)/python -m soak.run --minutes $(or $(MINUTES),2) $(ARGS)

chaos-link: $(STAMP) ## kill brokers and Apache Kafka at each step of a link's cut-over, and check the clients' history
	@PYTHONPATH=tests $(BIN)/python -m chaos.link_cutover $(ARGS)

chaos-tables: $(STAMP) ## kill the table worker 50 times on each catalog, and check the tables with DuckDB and Iceberg's Java library
	@PYTHONPATH=tests $(BIN)/python -m chaos.tables.run $(ARGS)

bench: $(STAMP) ## measure against Apache Kafka 4.4 in the same run (ARGS="--help" lists the options)
	@PYTHONPATH=tests $(BIN)/python -m bench.run $(ARGS)

bench-scale: $(STAMP) ## estimate metadata size, S3 requests and cost for 100 and 1000 brokers (ARGS="--help" lists the options)
	@PYTHONPATH=tests $(BIN)/python -m bench.scale $(ARGS)

bench-operator: $(STAMP) ## measure the operator with 50 idle clusters of 6 brokers (ARGS="--help" lists the options)
	@PYTHONPATH=tests $(BIN)/python -m bench.operators $(ARGS)

bench-tables: $(STAMP) ## measure the table worker's CPU, memory, commit time and latency (ARGS="--help" lists the options)
	@PYTHONPATH=tests $(BIN)/python -m bench.tables $(ARGS)

bench-cluster: $(STAMP) ## measure partition moves, shutdowns, crashes and takeovers (ARGS as for bench)
	@PYTHONPATH=tests $(BIN)/python -m bench.run --cluster $(ARGS)

e2e: $(STAMP) $(VENV)/.e2e ## run the end-to-end tests on the cluster of KUBECONFIG, on kind, or on four local nodes (needs root; ARGS for pytest)
	@$(BIN)/python -m e2e
	@$(BIN)/python -m pytest --timeout=900 e2e $(ARGS)

e2e-smoke: $(STAMP) ## run the short end-to-end tests: install, scale, and failover of a dead node
	@$(MAKE) --no-print-directory e2e ARGS="-m smoke $(ARGS)"

docs: $(STAMP) ## regenerate the generated files and reference pages
	@$(BIN)/python tools/check_generated.py --write

docs-site: $(VENV)/.docs ## build the manual as a searchable site in build/site; fails on a broken link
	@$(BIN)/python tools/build_site.py

check-version: ## check that RELEASE=vX.Y.Z is the version in pyproject.toml
	@test "$(RELEASE)" = "v$(TAG)" || { echo "make: the release is $(RELEASE), but pyproject.toml has version $(TAG)" >&2; exit 1; }

images: ## build the three images; with REGISTRY=... for PLATFORMS=linux/amd64,linux/arm64 (ARGS="--build-arg ..." for the builder)
	@$(IMAGES) build $(ARGS)

check-images: | $(filter images,$(MAKECMDGOALS)) ## start each image that `make images` built, and use it once
	@$(IMAGES) check

push: | $(filter images check-images,$(MAKECMDGOALS)) ## push the images to REGISTRY=... and print the helm install command
	@PUSH_ARGS='$(PUSH_ARGS)' $(IMAGES) push

push-charts: | $(filter push,$(MAKECMDGOALS)) ## push both charts to REGISTRY=..., with that registry as the default for the images (HELM_ARGS for helm push)
	@REGISTRY='$(REGISTRY)' tools/push_charts.sh $(HELM_ARGS)

kind: ## build the images and start a cluster on kind; needs Docker, kind, kubectl and Helm (ARGS as for images)
	@TAG='$(TAG)' tools/kind.sh $(ARGS)

clean: ## remove .venv, caches and build output, but not ./data
	rm -rf $(VENV) .cache .mypy_cache .ruff_cache .pytest_cache .import_linter_cache .hypothesis build dist broker/automq_broker/_compiled
