# Samara. `make` builds bin/samara, and `make help` lists the other targets.

SHELL      := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := build

VERSION ?= $(shell packaging/version)
OUT     ?= out
# For make demo: a source and flags of samara image import. A variable of this name in the environment is ignored.
IMAGE        :=
IMPORT_FLAGS :=
# The same for the flags of buildah or podman, if IMAGE is a Containerfile.
BUILD_FLAGS  :=
# For make release: the key in GnuPG's keyring that signs it.
KEY          :=
# Root's rights, for what opens raw sockets, makes namespaces or mounts. Go itself runs as whoever calls make.
SUDO    := $(if $(filter 0,$(shell id -u)),,sudo -E env "PATH=$(PATH)")

export CGO_ENABLED := 0
# No databases behind anacrolix/torrent.
TAGS := noboltdb,nosqlite
# With -trimpath for all, tests and tools reuse the packages that were compiled for the binary.
export GOFLAGS := -trimpath -tags=$(TAGS) $(GOFLAGS)
# For what make test and make lint compile. Without debug information and without inlining of Samara's own code, that
# takes about half the time. The agent has its own flags, and so is the same as in a release.
QUICK_GOFLAGS := -gcflags=all=-dwarf=false '-gcflags=github.com/samara-hpc/samara/...=-dwarf=false -l'
# These are expanded only when something must be built, so that `make && sudo make install` needs no Go in root's PATH.
NO_GO    = Go is not in PATH. Install it (https://go.dev/doc/install), or run make as a user who has it, before sudo
GO       = $(if $(shell command -v go),go,$(error $(NO_GO)))
LDFLAGS  = -s -w -X main.version=$(VERSION)
BUILD    = $(GO) build -trimpath -buildvcs=false -ldflags "$(LDFLAGS)"
TOOL     := go tool -modfile=test/tools/go.mod
# What the programs are made of: code and embedded files, without tests.
SOURCES  := go.mod go.sum $(shell find bootagent cmd docs/examples fleet initramfs internal mesh raftstore seeder \
	-name testdata -prune -o -path cmd/samara/agent -prune -o -type f ! -name '*_test.go' ! -name '*.md' -print)
AGENT_SOURCES := $(filter-out cmd/samara/% docs/%,$(SOURCES))
AGENTS   := cmd/samara/agent/amd64.packed cmd/samara/agent/arm64.packed

.PHONY: help
help: ## say what there is to make
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: build
build: bin/samara ## build bin/samara, one static file with the nodes' agent inside

bin/samara: $(SOURCES) $(AGENTS)
	$(BUILD) -o $@ ./cmd/samara

.PHONY: build-quick
build-quick: bin/quick/samara ## build bin/quick/samara, which takes less time and boots amd64 nodes only

# The overlay hides the agents for arm64, which may be left from older sources.
bin/quick/samara: $(SOURCES) cmd/samara/agent/amd64.packed
	mkdir -p $(@D)
	echo '{"Replace": {"cmd/samara/agent/arm64.packed": ""}}' > $(@D)/overlay.json
	$(BUILD) -overlay $(@D)/overlay.json -o $@ ./cmd/samara

.PHONY: install
install: bin/samara ## install samara, its service and its manual below PREFIX (default /usr/local), staged in DESTDIR
	@./packaging/install install

.PHONY: uninstall
uninstall: ## remove what make install installed; the cluster's state and the settings stay
	@./packaging/install uninstall

.PHONY: cross
cross: bin/samara-linux-amd64 bin/samara-linux-arm64 ## build bin/samara-linux-amd64 and bin/samara-linux-arm64

bin/samara-linux-%: $(SOURCES) $(AGENTS) bin/version
	GOOS=linux GOARCH=$* $(BUILD) -o $@ ./cmd/samara

# This file changes with the version, so that no package has a program that reports another one.
bin/version: FORCE
	@mkdir -p bin; [ "$$(cat $@ 2>/dev/null)" = "$(VERSION)" ] || echo "$(VERSION)" > $@
.PHONY: FORCE

# Equal sources make equal initramfs: the first stage has no build id, and the agent's is the first stage's SHA-256, so that one digest stands for both.
# Every node fetches them at each boot, so they are small:
# without HTTP/2, go-cmp, go-spew and envpprof, which anacrolix/torrent imports and no node uses (see
# cmd/samara-agent/stubs), and without inlining, except where the time goes.
AGENT_GCFLAGS := '-gcflags=all=-dwarf=false -l' -gcflags=runtime=-dwarf=false -gcflags=crypto/...=-dwarf=false
cmd/samara/agent/%.packed: $(AGENT_SOURCES)
	mkdir -p bin
	cat go.mod cmd/samara-agent/stubs/replace.mod > bin/agent-$*.mod
	cp go.sum bin/agent-$*.sum
	id=; for name in samara-init samara-agent; do \
		GOOS=linux GOARCH=$* $(GO) build -modfile=bin/agent-$*.mod -tags=$(TAGS),nethttpomithttp2 \
			-trimpath -buildvcs=false \
			$(AGENT_GCFLAGS) -ldflags "-s -w -buildid=$$id" -o bin/$$name-$* ./cmd/$$name; \
		id=$$(sha256sum < bin/$$name-$* | cut -d" " -f1); \
	done
	GOOS= GOARCH= $(GO) run ./cmd/samara-agent/pack bin/samara-init-$* bin/samara-agent-$* > bin/$*.packed
	mv bin/$*.packed $@

.PHONY: packages
packages: cross build ## build deb and rpm packages for amd64 and arm64, into out/packages
	./test/prepare site
	./packaging/build $(OUT)/packages "$(VERSION)" amd64 arm64

.PHONY: site
site: ## build the manual as a web site with search, into out/site
	./test/prepare site
	./packaging/site/build $(OUT)/site "$(VERSION)"

.PHONY: release
release: ## build packages, programs, sources, SBOM and repositories into out/release; KEY=FINGERPRINT signs them
	./test/prepare release
	./packaging/release $(OUT)/release "$(KEY)"

.PHONY: vulncheck
vulncheck: ## look for known vulnerabilities in the code that Samara calls; GOVULNDB=URL names a mirror of the list
	go tool -modfile=test/tools/govulncheck/go.mod govulncheck $(if $(GOVULNDB),-db $(GOVULNDB)) -tags=$(TAGS) ./cmd/...

.PHONY: demo
demo: ## three controllers and four machines that boot a real Debian; NETWORK=ipv6 without IPv4; IMAGE= with your image or Containerfile
	@cat test/demo/$(if $(IMAGE),ownimage,plan).txt
	@began=$$(date +%s); \
	./test/prepare demo 2>&1 | uniq; \
	printf '\n== Compiling samara, its agent for amd64, and the demo\n'; \
	$(MAKE) --silent build-quick bin/demo; \
	$(SUDO) bin/demo up --samara bin/quick/samara --out "$(OUT)" --began "$$began" \
		--family "$(or $(NETWORK),ipv4)" --image "$(IMAGE)" --import-flags "$(IMPORT_FLAGS)" \
		--build-flags "$(BUILD_FLAGS)"

.PHONY: bin/demo
bin/demo:
	@$(GO) build -trimpath -o $@ ./test/demo

.PHONY: demo-down
demo-down: bin/demo ## end the demo and leave nothing behind
	@$(SUDO) bin/demo down --out "$(OUT)"

.PHONY: unit
unit: ## run the tests that need neither root nor any program but Go
	$(GO) test ./...

.PHONY: test
test: ## run the suites in network namespaces, the main boots in QEMU and the unit tests; needs root or sudo
	./test/run short

.PHONY: quick-goflags
quick-goflags:
	@echo "$(QUICK_GOFLAGS)"

.PHONY: bin/runner
bin/runner:
	@$(BUILD) -o $@ ./test/runner

.PHONY: test-changed
test-changed: ## run the tests that your changes can affect, but no long ones; BASE=COMMIT, by default the upstream branch
	./test/run changed

.PHONY: test-kubernetes
test-kubernetes: ## run the tests with a real Kubernetes, whose programs come from PATH or else by micromamba
	./test/run kubernetes

.PHONY: test-all
test-all: ## make test, the costly tests, static checks, the build for arm64, fuzzing, the race detector and the long tests
	RAPID_SEED=$${RAPID_SEED:-$$(date +%s)} FUZZTIME=$(or $(FUZZTIME),10s) ./test/run short costly lint cross fuzz race long

# Lines and scripts that this commit has are exempt from the stricter linters.
LINT_BASE := 29ba863

.PHONY: lint
lint: GOFLAGS += $(QUICK_GOFLAGS)
lint: lint-js ## check formatting, vet, staticcheck, go.mod and workflows everywhere; golangci-lint and shellcheck on what is new
	@hash git shellcheck 2>/dev/null || ./test/prepare lint
	@unformatted=$$(find . -name node_modules -prune -o -name '*.go' -exec gofmt -l {} +); \
	[ -z "$$unformatted" ] || { echo "not gofmt'ed: $$unformatted" >&2; exit 1; }
	$(GO) run -trimpath ./test/lint -base $(LINT_BASE) -tags $(TAGS)
	go tool -modfile=test/tools/actionlint/go.mod actionlint .github/workflows/*.yml
	for module in . test/tools test/tools/*/; do go -C $$module mod tidy -diff; done
	go mod verify

.PHONY: lint-js
lint-js: node-modules ## run ESLint on the dashboard and the scripts that test it, and tsc on the dashboard
	test/node_modules/.bin/eslint --config test/eslint.config.js --max-warnings 0 \
		internal/api/dashboard/page packaging/site/theme test
	test/node_modules/.bin/tsc --project test

# Only tests, benchmarks and lint need the npm packages. npm writes this file when it has installed them all.
# Without --offline, npm asks the registry about each package even if its cache has them all, and with its default
# timeout it waits for more than two hours, without a word, for a registry that does not answer.
NPM_CI := npm ci --ignore-scripts --no-audit --no-fund --prefix test
.PHONY: node-modules
node-modules: test/node_modules/.package-lock.json
test/node_modules/.package-lock.json: test/package.json test/package-lock.json
	@node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' 2>/dev/null || \
		{ echo "The tests need Node.js 26 or newer with npm in PATH. Install it: https://nodejs.org" >&2; exit 1; }
	$(NPM_CI) --offline 2>/dev/null || { echo "Downloading the packages of npm"; $(NPM_CI) --fetch-timeout=30000; }

.PHONY: bench
bench: ## time the hot paths, into out/bench.json too
	./test/bench/hotpaths $(OUT)

.PHONY: bench-control
bench-control: ## time three controllers beside a bare Raft loop, into out/bench-control.json
	mkdir -p $(OUT)
	go run ./test/bench/control -out $(OUT)/bench-control.json

.PHONY: bench-config
bench-config: build ## time commands with up to 50,000 nodes beside a YAML decoder, into out/bench-config.json
	go build -o bin/bench-config ./test/bench/config
	$(SUDO) bin/bench-config -samara bin/samara -out $(OUT)

.PHONY: bench-overlay
bench-overlay: build ## render files for 200 nodes at once, and check 10,000 nodes, into out/bench-overlay.json
	./test/prepare test
	go build -o bin/bench-overlay ./test/bench/overlay
	$(SUDO) bin/bench-overlay -samara bin/samara -out $(OUT)

.PHONY: bench-dns
bench-dns: build ## ask a controller for the names of 10,000 nodes, beside dnsmasq, into out/bench-dns.json
	./test/prepare test
	go build -o bin/bench-dns ./test/bench/dns
	$(SUDO) bin/bench-dns -samara bin/samara -out $(OUT)

.PHONY: bench-image
bench-image: build ## import a container image of 1 GB beside skopeo copy and mksquashfs, into out/bench-image.json
	./test/prepare test
	go build -o bin/bench-image ./test/bench/image
	$(SUDO) bin/bench-image -samara bin/samara -out $(OUT)

.PHONY: bench-boot
bench-boot: ## time 64 machines that fetch one initramfs at once, beside a bare HTTP server of bytes in memory
	go test -run '^$$' -bench BootFiles -benchtime 5x ./internal/boot/netboot

.PHONY: bench-login
bench-login: build ## time a machine from power-on to its login prompt, beside one with a disk, into out/bench-login.json
	./test/prepare test
	go build -o bin/bench-login ./test/bench/login
	$(SUDO) bin/bench-login -samara bin/samara -out $(OUT)

.PHONY: bench-disk
bench-disk: build ## measure the network, RAM and outage that the root mode disk saves, into out/bench-disk.json
	./test/prepare test
	go build -o bin/bench-disk ./test/bench/disk
	$(SUDO) bin/bench-disk -samara bin/samara -out $(OUT)

.PHONY: bench-storm
bench-storm: build ## switch 2,000 simulated nodes on at once, with admission control and without, into out/bench-storm.json
	./test/prepare test
	go build -o bin/bench-storm ./test/bench/storm
	$(SUDO) bin/bench-storm -samara bin/samara -out $(OUT) $(if $(NETWORK),-network $(NETWORK))

.PHONY: bench-truth
bench-truth: build ## let some of 2,000 simulated nodes die, and compare three controllers, into out/bench-truth.json
	./test/prepare test
	go build -o bin/bench-truth ./test/bench/truth
	$(SUDO) bin/bench-truth -samara bin/samara -out $(OUT) $(if $(NODES),-nodes $(NODES)) $(if $(ONLY_DEATHS),-only-deaths)

.PHONY: bench-coldstart
bench-coldstart: build ## stop and start 600 simulated nodes behind BMCs in order, into out/bench-coldstart.json
	./test/prepare test
	go build -o bin/bench-coldstart ./test/bench/coldstart
	$(SUDO) bin/bench-coldstart -samara bin/samara -out $(OUT) $(if $(SCALE),-scale $(SCALE))

.PHONY: bench-inventory
bench-inventory: build ## compare the parts and BIOS settings of 10,000 machines, into out/bench-inventory.json
	go build -o bin/bench-inventory ./test/bench/inventory
	$(SUDO) bin/bench-inventory -samara bin/samara -out $(OUT)

.PHONY: bench-dashboard
bench-dashboard: build node-modules ## open the dashboard of 5,000 simulated nodes, into out/bench-dashboard.json
	./test/prepare test
	go build -o bin/bench-dashboard ./test/bench/dashboard
	$(SUDO) bin/bench-dashboard -samara bin/samara -out $(OUT)

.PHONY: bench-swarm
bench-swarm: build ## give an image to up to 64 nodes behind limited links, by Samara, by stock BitTorrent, by HTTP
	./test/prepare test
	go build -o bin/bench-swarm ./test/bench/swarm
	$(SUDO) bin/bench-swarm -samara bin/samara -out $(OUT)

# This program is also the nodes, so it is compiled as the agent is.
.PHONY: bench-rate
bench-rate: build ## download an image over links without a limit, beside plain HTTP, into out/bench-rate.json
	./test/prepare test
	go build $(AGENT_GCFLAGS) -o bin/bench-rate ./test/bench/rate
	$(SUDO) bin/bench-rate -samara bin/samara -out $(OUT)

.PHONY: bench-delta
bench-delta: build ## update a Debian root of 4 GB with and without the reuse of its old version, into out/bench-delta.json
	./test/prepare test
	go build $(AGENT_GCFLAGS) -o bin/bench-delta ./test/bench/delta
	$(SUDO) bin/bench-delta -samara bin/samara -out $(OUT)

.PHONY: bench-idle
bench-idle: build ## watch agents that have nothing to do, for five minutes each way, into out/bench-idle.json
	./test/prepare test
	go build -o bin/bench-idle ./test/bench/idle
	$(SUDO) bin/bench-idle -samara bin/samara -out $(OUT)

.PHONY: bench-virtual
bench-virtual: ## run the real swarm with up to 4,000 nodes in virtual time, into out/bench-virtual.json and the docs
	go test -c -o bin/seeder.test ./seeder
	go run ./test/bench/virtual -seeder-test bin/seeder.test -out $(OUT) $(if $(ONLY),-only '$(ONLY)')

.PHONY: simulate
simulate: ## run SEEDS (default 1000) clusters with faults in virtual time; SEED=N repeats one and prints its trace
	$(GO) test -count=1 -v -timeout 0 -run '^TestControllersEndWithTheTruth$$' ./test/suites/simulation \
		-seeds $(or $(SEEDS),1000) -first $(or $(FIRST),1) -seed $(or $(SEED),0) -harshness $(or $(HARSHNESS),1)

.PHONY: soak
soak: build ## break five controllers for SOAK (default 2h) under clients, and check every answer
	./test/prepare test
	SAMARA_LINEAR=$(or $(SOAK),2h) go test -tags=$(TAGS),system,long -count=1 -v -timeout 0 \
		$(if $(SUDO),-exec "sudo -E") ./test/suites/linear

.PHONY: fuzz
fuzz: ## fuzz every parser of what comes from the network, FUZZTIME each (default 30s)
	GOFLAGS="$(GOFLAGS) -tags=$(TAGS),system" ./test/fuzz $(or $(FUZZTIME),30s)

.PHONY: mutate
mutate: ## try COUNT (default 50) mutations of PACKAGES, and list those that their tests miss; SEED=N repeats a sample
	$(GO) run ./test/mutate $(if $(SEED),-seed $(SEED)) $(if $(COUNT),-count $(COUNT)) $(PACKAGES)

# The packages whose tests list the released names and generate the references: see test/lab/record.
RECORDED := ./cmd/samara ./internal/api ./internal/config ./internal/overlay ./internal/monitor/problem \
	./internal/node/hwfault ./test/suites/released

.PHONY: record
record: ## generate the merging of settings; add new commands, flags, routes and other names to test/suites/released
	go run ./test/mergegen
	SAMARA_WRITE=record go test -count=1 -run '^TestRecordHas' $(RECORDED)

.PHONY: docs
docs: ## generate docs/reference, and write the manual pages to out/man
	SAMARA_WRITE=docs go test -count=1 -run '^TestReferenceOf' $(RECORDED)
	go run ./cmd/samara man $(OUT)/man

.PHONY: clean
clean: ## remove what was built, not the caches of the demo
	rm -rf bin $(AGENTS) test/node_modules
	rm -rf $(OUT)/man $(OUT)/site
