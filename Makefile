# Fresh machine: Python 3.14, make, package registries. The gate and the long tests need more: see .ci/install.
# `make test` and `make demo` set up what they need; a stamp file remembers what is done.

# rocksdict has no build for a newer Python than the one in this file.
PYTHON_VERSION := $(shell cat .python-version)
PYTHON ?= python$(PYTHON_VERSION)
VENV := .venv
SCYLLA := .venv-scylla
LOCK := .venv-lock
ZIG := .venv-wheels
BIN := $(VENV)/bin
PYTEST_ARGS ?=
# With more on two cores, nodes wait so long for a processor that they lose elections.
WORKERS ?= 3
# Most tests of the gate and of `make long` keep their files here. A folder in memory saves time.
SCRATCH ?= $(or $(TMPDIR),/tmp)
SEEDS ?= 1..80
# With those of `make quick` they meet every workload and fault on both kinds of keyspace (tests/sim/test_gate.py).
SEEDS_COMPARED ?= 5,11,37,46,47,55,58,75
SEEDS_FURTHER ?= 4,8,15,31,33,45,60,64,65,67,71,72,74,76,77,103,138,171
WHEELS ?= all

PIP_INSTALL := -m pip install --quiet --disable-pip-version-check

# $(call install,ENVIRONMENT,WHAT): uv takes seconds where pip takes minutes; pip goes on where uv can't, since it may know
# another package index.
install = $(BIN)/uv pip install --quiet --system-certs --python $(1) $(2) || $(1)/bin/python $(PIP_INSTALL) $(2)

# Nodes are processes: they would compile all modules again at each start.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help setup demo demo-cql quick quick-tests quick-seeds quick-instructions instructions test tests gate gate-tests translation \
  long test-all long-setup installed-long long-together long-uncompiled long-apart long-demo suite-regression suite-isolation tests-compiled \
  seeds-compiled seeds-further sweep soak soak-tests soak-restarts soak-suites soak-hours check lint types layers analyse format \
  figures wheels compiled wheel-tried oldest-tried lock clean

help:
	@echo "make demo    three nodes serve PostgreSQL: real flights, joins over shards, a new node and a killed one"
	@echo "make demo-cql the flights in CQL: a dozen questions, killed nodes and a split network"
	@echo "make quick   within two minutes: did a change break something?"
	@echo "make test    within seven minutes: set everything up, check the code, run the main tests"
	@echo "make gate    what .ci/run adds to make test: a sample of SQL, a scenario for each promise, the simulator"
	@echo "make long    the other slow tests, of the areas that have changed; or AREAS='sql cql', BASE=COMMIT, FAILED=1, LIST=1"
	@echo "make test-all make long in all areas"
	@echo "make sweep   clusters in the simulator, by a fixed set of seeds, as sources and compiled"
	@echo "make soak    search for new bugs, with fresh seeds and by the wall clock, for MINUTES=60"
	@echo "make soak-tests all tests that are marked soak, however long they take"
	@echo "make soak-hours three real nodes for two hours, under load and faults; is anything lost, slower or leaking?"
	@echo "make soak-suites the tests of PostgreSQL, Django and SQLAlchemy, beside a plain PostgreSQL"
	@echo "make check   ruff, clang-format, mypy, and the layers of Python and C"
	@echo "make analyse the extension of PostgreSQL under gcc's analyser; any warning fails"
	@echo "make format  let ruff and clang-format put the code in form"
	@echo "make figures measure the figures of the README and docs/benchmarks.md, and rewrite them; needs an idle machine"
	@echo "make wheels  compiled wheels for x86-64 and arm64 in dist; only one with WHEELS=here or WHEELS=cp314-aarch64"
	@echo "make compiled the wheel for this Python, unpacked in build/compiled"
	@echo "make instructions keep the instructions that a request takes today, which make quick compares"
	@echo "make lock    resolve the dependencies anew, with versions and hashes"
	@echo "make clean   remove all that was set up or built"

setup: $(VENV)/.stamp-dev $(SCYLLA)/.stamp

# OuroDB's extension of PostgreSQL is built from C. A machine without a compiler gets Zig's.
demo: $(VENV)/.stamp-demo $(if $(shell command -v cc),,$(VENV)/.stamp-compiler)
	@$(BIN)/python demo/sql_tour.py

demo-cql: $(VENV)/.stamp-demo
	$(BIN)/python demo/flights.py

# Whether a change broke something, within two minutes of two cores: the linters, and what runs in the tests' own process.
# All of it runs to its end, since a change that isn't finished breaks more than one thing.
QUICK_SEEDS ?= 1..4

quick: $(VENV)/.stamp-dev
	@$(MAKE) --no-print-directory --keep-going --jobs 3 --output-sync=target check quick-tests quick-seeds quick-instructions && \
	  echo "make quick: nothing is broken" || { echo "make quick: something is broken; see above"; exit 1; }

quick-tests: $(VENV)/.stamp-dev
	$(BIN)/python -m pytest --quiet --numprocesses 2 --dist worksteal --tier quick --continue-on-collection-errors \
	  --tb short --hypothesis-profile quick $(PYTEST_ARGS)

quick-seeds: $(VENV)/.stamp-dev
	$(BIN)/python -m ourodb.sim --seeds $(QUICK_SEEDS)

# A hot path that has changed is a message, not a failure.
quick-instructions: $(VENV)/.stamp-dev
	@$(BIN)/python -m benchmarks instructions

instructions: $(VENV)/.stamp-dev
	$(BIN)/python -m benchmarks instructions --write

PYTEST = $(BIN)/python -m pytest --durations 15 --durations-min 5 $(if $(PHASES),--costs=$(PHASES)/$@.tsv) $(PYTEST_ARGS)

# Under .ci/run, each part prints its time. Parts run side by side, so their wall times overlap.
ifdef PHASES
tests types gate-tests translation: private SHELL = .ci/phase $@ /bin/sh
endif

# tests/harness/tiers.py says which target runs a test. `make test`, `make gate` and `make long` have fixed seeds, and run to
# their end whatever fails; the last line says how they ended.
ALL_OF := $(MAKE) --no-print-directory --keep-going

test:
	@$(ALL_OF) $(VENV)/.stamp-dev
	@$(ALL_OF) --jobs 3 tests check quick-seeds && \
	  echo "make test: all tests passed" || { echo "make test: something failed; see above"; exit 1; }

# More workers than cores, since tests with real nodes also wait.
tests: $(VENV)/.stamp-bytecode
	$(PYTEST) --tier test --no-fold-skipped --numprocesses 3 --dist worksteal

# --- the gate -----------------------------------------------------------------------------------------------------

# It needs what `.ci/install gate` gets.
gate: $(VENV)/.stamp-dev
	@$(ALL_OF) --jobs 2 gate-tests translation && \
	  echo "make gate: all tests passed" || { echo "make gate: something failed; see above"; exit 1; }

# The nodes run the sources. Those with tiny bounds build the extension with sanitizers.
gate-tests: $(VENV)/.stamp-dev
	TMPDIR="$(SCRATCH)" $(PYTEST) --tier gate --no-skips --numprocesses $(WORKERS) --dist worksteal

# mypyc finds its errors while it translates to C. To compile that C takes many times as long, and is left to `make long`.
translation: $(VENV)/.stamp-dev
	nice $(BIN)/python -c 'import sys; from mypyc.build import mypycify; mypycify(sys.argv[1:], target_dir="build/translated", group_name="ourodb")' \
	  --config-file mypyc.ini $$(sed 's,\.,/,g; s,..*,src/&.py,' deploy/compiled.txt)

# --- the long tests -----------------------------------------------------------------------------------------------

# tests/long chooses the areas, and calls the targets below for what hasn't passed yet.
long: $(VENV)/.stamp-dev
	@$(BIN)/python -m tests.long $(AREAS) $(if $(BASE),--base $(BASE)) $(if $(FAILED),--failed) $(if $(LIST),--list)

test-all: AREAS = all
test-all: long

long-setup: $(VENV)/.stamp-dev
	@$(ALL_OF) --jobs 3 installed-long compiled $(VENV)/.stamp-bytecode-all

installed-long:
	MAKEFLAGS= .ci/install long

LONG = $(PYTEST) --quiet --tier long --no-skips --continue-on-collection-errors

# Runs a command in a network of its own, with nothing but loopback; empty where there are no such namespaces.
UNSHARE := unshare --map-root-user --net sh -c 'ip link set lo up && exec "$$@"' -
OWN_NETWORK := $(if $(shell $(UNSHARE) echo works 2>/dev/null),$(UNSHARE))

# Nodes and commands run the wheel, as a user's do. pytest's own process keeps the sources, which tests patch.
long-together:
	@TMPDIR="$(SCRATCH)" PYTHONPATH="$(CURDIR)/build/compiled" $(LONG) --numprocesses $(WORKERS) --dist worksteal $(FILES)

# These start few nodes, need a real disk, or expect uncompiled nodes. A hunt for a planted mistake may take many seeds.
long-uncompiled:
	@$(LONG) --numprocesses 2 --dist worksteal --timeout 1200 $(FILES)

# Hostile clients beset one node in turn.
long-apart:
	@$(LONG) $(FILES)

# The demo takes the usual ports, where commands look first, so it has a network of its own.
long-demo:
	@$(OWN_NETWORK) $(LONG) $(FILES)

suite-regression suite-isolation: $(VENV)/.stamp-dev build/compiled/.stamp
	PYTHONPATH=build/compiled $(BIN)/python -m tests.postgres.suites $(@:suite-%=%)

# What Cassandra answered, and whatever else compiled code might do otherwise than the sources.
BOTH_WAYS := tests/goldens/test_goldens.py tests/query/session/test_no_garbage.py

tests-compiled: $(VENV)/.stamp-dev build/compiled/.stamp
	TMPDIR="$(SCRATCH)" PYTHONPATH=build/compiled $(PYTEST) --no-skips --override-ini pythonpath=. $(BOTH_WAYS)

seeds-compiled: $(VENV)/.stamp-dev build/compiled/.stamp
	@nice $(ALL_OF) sweep BUILD=compiled SEEDS=$(SEEDS_COMPARED)
	@nice $(ALL_OF) sweep BUILD=compiled SEEDS="1..2 --workload open"

seeds-further: $(VENV)/.stamp-dev build/compiled/.stamp
	PYTHONPATH=build/compiled nice $(BIN)/python -m ourodb.sim --seeds $(SEEDS_FURTHER)

# Compiled code has to do the same as the sources, to the byte: then the last line, with the hash of all that happened, is
# the same.
BUILD := unoptimized

sweep: $(VENV)/.stamp-dev build/$(BUILD)/.stamp
	@mkdir -p reports
	$(BIN)/python -m ourodb.sim --seeds $(SEEDS) | tee reports/sweep.txt
	tail -n 1 reports/sweep.txt | grep --quiet "^verdict: ok"
	PYTHONPATH=build/$(BUILD) $(BIN)/python -m ourodb.sim --seeds $(SEEDS) | tail -n 1 | tee reports/compiled.txt
	tail -n 1 reports/sweep.txt | diff - reports/compiled.txt

# --- the soak -----------------------------------------------------------------------------------------------------

MINUTES ?= 60

# For a machine that does nothing else. Each command shows its seed, so it can be replayed.
soak: long-setup
	@$(BIN)/python -m tests.soak.parts $(MINUTES)

soak-tests: setup
	OURO_FULL=1 OURO_SEED=$(or $(OURO_SEED),$(shell date +%s)) $(PYTEST) --tier soak

soak-restarts: $(VENV)/.stamp-dev build/compiled/.stamp
	PYTHONPATH=build/compiled $(OWN_NETWORK) $(BIN)/python -m benchmarks restarts

soak-suites: $(VENV)/.stamp-dev build/compiled/.stamp
	PYTHONPATH=build/compiled $(BIN)/python -m tests.postgres.suites
	PYTHONPATH=build/compiled $(BIN)/python -m tests.postgres.suites regression isolation --sanitizers
	PYTHONPATH=build/compiled $(BIN)/python -m tests.postgres.suites regression --tiny
	PYTHONPATH=build/compiled $(BIN)/python -m tests.postgres.suites regression isolation --parallel

SOAK_SECONDS ?= 7200

soak-hours: $(VENV)/.stamp-dev build/compiled/.stamp
	PYTHONPATH=build/compiled $(BIN)/python -m tests.soak reports/soak-$(shell date +%Y%m%d-%H%M%S) \
	  --seconds $(SOAK_SECONDS) --seed $(or $(OURO_SEED),$(shell date +%s))

# --- the code's form ----------------------------------------------------------------------------------------------

EXTENSION := $(wildcard src/ourodb/postgres/extension/*/*.[ch])

check: lint types layers

lint: $(VENV)/.stamp-dev
	$(BIN)/ruff check
	$(BIN)/ruff format --check
	@$(BIN)/clang-format --dry-run --Werror $(EXTENSION)

types: $(VENV)/.stamp-dev
	$(BIN)/mypy

layers: $(VENV)/.stamp-dev
	$(BIN)/lint-imports --no-logo
	$(BIN)/pytest -q tests/test_style.py::test_no_modules_import_each_other tests/test_style.py::test_the_top_has_few_packages \
	  tests/test_extension_style.py

# It needs gcc, and the headers of `ouro install-postgres`.
analyse: $(VENV)/.stamp-dev
	nice $(BIN)/python -m tests.postgres.builds

format: $(VENV)/.stamp-dev
	$(BIN)/ruff check --fix
	$(BIN)/ruff format
	@$(BIN)/clang-format -i $(EXTENSION)

figures: $(VENV)/.stamp-dev build/compiled/.stamp
	PYTHONPATH=build/compiled $(BIN)/python -m benchmarks figures $(FIGURES_ARGS)

# --- compiled code ----------------------------------------------------------------------------------------------

SOURCES := setup.py deploy/lookups.py deploy/compiled.txt mypyc.ini pyproject.toml $(shell find src -name '*.py' -o -name '*.[ch]' -o -path '*/defaults/*')
# Of the wheels in dist, pip takes the one that fits its Python.
THE_WHEEL := --no-index --find-links dist ourodb
WHEEL_OF_HERE := dist/ourodb-*-cp$(subst .,,$(PYTHON_VERSION))-*_$(shell uname -m).whl
# A build takes ten to twenty minutes of a core. So `make compiled` keeps its last wheel under a hash of all that goes into it,
# where another checkout of the same sources finds it. `make wheels` always builds.
KEPT_WHEEL := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/ourodb/wheel
HASH_OF_WHEEL = { $(ZIG)/bin/python -VV; echo "$$OURO_COMPILE"; \
  find src/ourodb deploy requirements setup.py mypyc.ini pyproject.toml MANIFEST.in README.md LICENSE \
  -name __pycache__ -prune -o -type f -print | LC_ALL=C sort | xargs sha256sum; } | sha256sum | cut -c 1-20

wheels: $(ZIG)/.stamp
	nice $(ZIG)/bin/python deploy/wheels.py $(WHEELS)

# A second make waits for the first, and finds the work done.
compiled: $(VENV)/.stamp-uv
	@flock deploy/wheels.py $(MAKE) --no-print-directory build/compiled/.stamp

# PYTHONPATH=build/compiled runs it.
build/compiled/.stamp: $(ZIG)/.stamp deploy/wheels.py $(SOURCES)
	@mkdir -p dist && rm -f $(WHEEL_OF_HERE) && kept="$(KEPT_WHEEL)/$$($(HASH_OF_WHEEL))" && \
	if cp "$$kept"/*.whl dist 2>/dev/null; then echo "these sources are compiled already, in $$kept"; else \
	  $(MAKE) --no-print-directory wheels WHEELS=here && rm -rf "$(KEPT_WHEEL)" && mkdir -p "$$kept.new" && \
	  cp $(WHEEL_OF_HERE) "$$kept.new" && mv "$$kept.new" "$$kept"; fi
	rm -rf $(@D)
	$(ZIG)/bin/python $(PIP_INSTALL) --no-deps --target $(@D) $(THE_WHEEL)
	@touch $@

# As a user without a compiler gets it: a new environment, wheels only, and nothing else on the PATH.
wheel-tried: build/compiled/.stamp
	$(PYTHON) -m venv --clear build/installed
	PATH="$(CURDIR)/build/installed/bin"; \
	  { $(call install,build/installed,--only-binary :all: --require-hashes -r requirements/runtime.txt); } && \
	  python $(PIP_INSTALL) --only-binary :all: $(THE_WHEEL) && python -I tests/deploy/installed.py

# The locks have the newest versions, so nothing else shows that the lower bounds in pyproject.toml are true.
oldest-tried: $(VENV)/.stamp-uv
	$(PYTHON) -m venv --clear --without-pip build/oldest
	$(BIN)/uv pip install --quiet --system-certs --python build/oldest --resolution lowest-direct --only-binary :all: \
	  --requirements pyproject.toml $(addprefix --extra ,driver import vectors kafka s3)
	PYTHONPATH="$(CURDIR)/src" build/oldest/bin/python tests/deploy/oldest.py

# For `make sweep`: the same code by this machine's compiler, which takes less time without optimizing.
build/unoptimized/.stamp: $(VENV)/.stamp-dev $(SOURCES)
	rm -rf $(@D) build/ourodb build/ops.txt build/*.c build/*.h
	OURO_COMPILE=unoptimized nice $(BIN)/python $(PIP_INSTALL) --no-deps --no-build-isolation --target $(@D) .
	@touch $@

# --- environments -----------------------------------------------------------------------------------------------

$(VENV)/.stamp-venv $(SCYLLA)/.stamp-venv $(LOCK)/.stamp-venv $(ZIG)/.stamp-venv:
	@$(PYTHON) -c 'import platform, sys; sys.exit(not platform.python_version().startswith("$(PYTHON_VERSION)."))' || \
	  { echo "OuroDB needs Python $(PYTHON_VERSION); name it with: make PYTHON=/path/to/python"; exit 1; }
	@PYTHONPATH=src $(PYTHON) -B -c 'import ourodb; ourodb.require_linux()'
	$(PYTHON) -m venv $(@D)
	@touch $@

$(VENV)/.stamp-uv: $(VENV)/.stamp-venv requirements/lock.txt
	$(BIN)/python $(PIP_INSTALL) --require-hashes -r requirements/lock.txt || echo "without uv this takes longer"
	@touch $@

# What the demo needs. The project itself is linked in last, so that its sources are what runs.
$(VENV)/.stamp-demo: $(VENV)/.stamp-uv requirements/demo.txt requirements/data.txt pyproject.toml
	$(call install,$(VENV),--require-hashes -r requirements/demo.txt)
	$(call install,$(VENV),--require-hashes --no-deps --no-build-isolation -r requirements/data.txt)
	$(call install,$(VENV),--no-deps --no-build-isolation --editable .)
	@touch $@

$(VENV)/.stamp-compiler: $(VENV)/.stamp-demo requirements/compiler.txt
	$(call install,$(VENV),--require-hashes -r requirements/compiler.txt)
	@touch $@

$(VENV)/.stamp-dev: $(VENV)/.stamp-demo requirements/dev.txt
	$(call install,$(VENV),--require-hashes -r requirements/dev.txt)
	@touch $@

# Else each worker compiles all tests, and what they import, at the same time. The run itself reports what fails here.
$(VENV)/.stamp-bytecode: $(VENV)/.stamp-dev
	$(BIN)/python -m pytest --tier test --collect-only >/dev/null || true
	@touch $@

$(VENV)/.stamp-bytecode-all: $(VENV)/.stamp-dev
	nice $(BIN)/python -m pytest --tier long --collect-only >/dev/null || true
	@touch $@

$(SCYLLA)/.stamp: $(SCYLLA)/.stamp-venv $(VENV)/.stamp-uv requirements/scylla.txt
	$(call install,$(SCYLLA),--require-hashes -r requirements/scylla.txt)
	@touch $@

$(ZIG)/.stamp: $(ZIG)/.stamp-venv $(VENV)/.stamp-uv requirements/runtime.txt requirements/wheels.txt
	$(call install,$(ZIG),--require-hashes -r requirements/runtime.txt -r requirements/wheels.txt)
	@touch $@

$(LOCK)/.stamp: $(LOCK)/.stamp-venv requirements/lock.txt
	$(LOCK)/bin/python $(PIP_INSTALL) --require-hashes -r requirements/lock.txt
	@touch $@

# --- locks ------------------------------------------------------------------------------------------------------

# One resolution for all machines; the smaller sets take their versions from the largest.
RESOLVE := $(LOCK)/bin/uv pip compile --quiet --system-certs --upgrade --universal --python-version $(PYTHON_VERSION) \
	--generate-hashes --no-header --no-annotate

lock: $(LOCK)/.stamp
	$(RESOLVE) pyproject.toml $(addprefix --extra ,import vectors kafka s3) --group dev --output-file requirements/dev.txt
	$(RESOLVE) pyproject.toml --extra sql --group demo --constraint requirements/dev.txt --output-file requirements/demo.txt
	$(RESOLVE) pyproject.toml --constraint requirements/dev.txt --output-file requirements/runtime.txt
	$(RESOLVE) --group scylla --output-file requirements/scylla.txt
	$(RESOLVE) --group data --no-deps --output-file requirements/data.txt
	$(RESOLVE) --group lock --output-file requirements/lock.txt
	$(RESOLVE) --group scale --constraint requirements/dev.txt --output-file requirements/scale.txt
	$(RESOLVE) --group wheels --constraint requirements/dev.txt --output-file requirements/wheels.txt
	$(RESOLVE) --group compiler --constraint requirements/wheels.txt --output-file requirements/compiler.txt

clean:
	rm -rf $(VENV) $(SCYLLA) $(LOCK) $(ZIG) build dist reports .mypy_cache .ruff_cache .pytest_cache .hypothesis \
	  .import_linter_cache src/*.egg-info
	find src tests -name __pycache__ -type d -prune -exec rm -rf {} +
