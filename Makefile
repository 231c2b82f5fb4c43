# `make help` shows each target with a ## comment, under the ##@ heading before it.
GO        ?= go
VERSION   ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
COMMIT    ?= $(shell git rev-parse --short HEAD 2>/dev/null || echo unknown)
LDFLAGS    = -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)
# With a higher GOGC, the compiler needs more memory and less time.
BUILD      = GOGC=400 CGO_ENABLED=0 $(GO) build -trimpath -ldflags '$(LDFLAGS)'
# Every other value of CGO_ENABLED or -trimpath compiles all dependencies again, which takes minutes.
# So vet, staticcheck and the tests without the race detector use those of BUILD.
VET        = GOGC=400 CGO_ENABLED=0 $(GO) vet -trimpath
PACKAGES   = ./...
# These tests run the programs, or start no goroutines: the race detector would watch only the test's own
# client. In those of hibernate, its shadow memory is in the way. The one that takes longest starts first.
BLACK_BOX  = ./test/fwatchdog ./cmd/weir ./test/... ./bench/... ./internal/base/function ./internal/base/contract \
             ./internal/command/server ./internal/command/cli ./internal/command/tracing ./internal/fwatchdog/hibernate \
             ./internal/kube/inject ./internal/local/stack ./internal/kube/manifest ./internal/kube/pods \
             ./internal/scale/autoscaler/policy
# Nearly all goroutines of these are those of a NATS server, which needs five times the
# CPU with the race detector: only make soak uses it.
NATS       = ./internal/scale/queue/jetstream/...
# The commands that draw diagrams are a module of their own. So is test/kube/cluster.
DRAW       = bench/draw
# The tests that wait longest start first.
SLOWEST    = ./internal/kube ./test/fwatchdog ./cmd/weir ./internal/scale/queue $(NATS)
IN_PROCESS = $(call without,$(BLACK_BOX) $(NATS),$(PACKAGES))
# The tests of installation. They build for other platforms, and from other directories.
INSTALL    = ./test/system/install
IMAGE_TESTS = ^TestImage(OfWeir)?$$
# A test says what it needs with a mark above its function, such as //test:idle. test/repo/marks_test.go explains the marks.
# $(call marked,MARK) is a pattern for the tests with a mark, and $(call only,MARK) has the arguments that run only them.
marked     = $(or $(shell test/support/marked.sh tests $(1)),$(error no test has the mark //test:$(1)))
only       = -run '$(call marked,$(1))' $(shell test/support/marked.sh packages $(1))
NOT_QUICK  = $(IMAGE_TESTS)|$(call marked,idle)|$(call marked,slow)
# $(call without,PATTERNS,ALL) lists the packages of ALL that PATTERNS do not match.
without    = $(filter-out $(shell $(GO) list -e $(1)),$(shell $(GO) list -e $(2)))
# In GOFLAGS, -trimpath also reaches the go commands that tests start.
TRIMPATH   = GOFLAGS='$(shell $(GO) env GOFLAGS) -trimpath'
# make check and make lint run vet. bin/kube may have helm and faas-cli.
# -toolexec sets GOGC for the compiler and the linker, but not for the tests.
TEST       = PATH="$(CURDIR)/bin/kube:$$PATH" $(TRIMPATH) \
             $(GO) test -toolexec 'env GOGC=400' -vet=off -ldflags=-w -timeout 30m -p $(TEST_JOBS) -parallel $(TEST_PARALLEL)
TEST_PLAIN = CGO_ENABLED=0 $(TEST)
TEST_RACE  = $(TEST) -race
# The tests that need an API server run only with this, and only if `make e2e-smoke-deps` has installed one.
API_SERVER = WEIR_KUBE_BIN=$(if $(wildcard bin/kube/kube-apiserver),$(CURDIR)/bin/kube)
# $(call summarize,COMMANDS) shows the progress, the failures and the skipped tests of go test -json.
summarize  = { $(1) || echo FAIL; } | CGO_ENABLED=0 $(GO) run -trimpath ./test/support/summary
TEST_E2E   = CGO_ENABLED=0 $(GO) test -trimpath -vet=off -count=1 -v
# How many packages are tested at a time, and how many tests in each. Most tests wait for processes and
# timers, so it takes several to keep a processor busy.
CPUS          := $(shell nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
TEST_JOBS     ?= $(shell echo $$(($(CPUS) / 2 + 2)))
TEST_PARALLEL ?= $(shell echo $$(($(CPUS) < 4 ? 2 * $(CPUS) + 1 : 8)))
STATICCHECK = CGO_ENABLED=0 $(TRIMPATH) $(GO) run honnef.co/go/tools/cmd/staticcheck@v0.8.2
GOVULNCHECK = CGO_ENABLED=0 $(TRIMPATH) $(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0
FUZZTIME  ?= 20s
IMAGE      ?= ghcr.io/weir-run/fwatchdog:latest
IMAGE_WEIR ?= ghcr.io/weir-run/weir:latest
PLATFORM  ?= linux/$(shell $(GO) env GOHOSTARCH)

# The version of Node for the linters and tests. If yours is older, make node-deps installs it here.
NODE       = 26
export PATH := $(CURDIR)/bin/node$(NODE)/bin:$(PATH)

# The one that e2e-smoke-deps installs, else the one in PATH.
HELM      ?= $(firstword $(wildcard bin/kube/helm) helm)

.PHONY: help build samples check test prebuild test-slow test-load test-race test-install test-diagrams browser test-oldest-nats test-helm4 test-node test-cgroup2 test-containers test-interop test-programs soak faults vulncheck lint lint-deps node-deps pm2 draw-deps e2e-smoke-deps e2e-deps e2e-smoke e2e e2e-long e2e-nodes cluster-test bench bench-deps bench-functions sweep plots sim fuzz run image image-weir kube-install kube-images deb release-snapshot release-check deploy docs tidy screenshot clean

help:
	@awk -F ':.*## ' '/^##@ / {print "\n" substr($$0, 5)} /^[a-z0-9-]+:.*## / {printf "  %-17s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

##@ Every day

build: ## Build weir, fwatchdog and fwatchdog-classic into bin/
	$(BUILD) -o bin/weir ./cmd/weir
	$(BUILD) -o bin/fwatchdog .
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '$(LDFLAGS) -X main.defaultMode=classic' -o bin/fwatchdog-classic .

DASHBOARD = Dashboard: http://localhost:8083 (user admin; the password is in bin/data/password)

# The programs for make run.
samples:
	$(BUILD) -tags nokubernetes -o bin/weir-local ./cmd/weir
	$(BUILD) -o bin/fwatchdog .
	$(BUILD) -o bin/functions/ ./testdata/functions/...

run: ## Start weir with three sample functions, all at zero, and print the URLs to try
	@printf '%s\n' '$(DASHBOARD)' 'Building weir; the first time this takes a minute or two.'
	@$(MAKE) -s samples
	@printf '%s\n' '' '$(DASHBOARD)' '' 'Try, in another terminal:' \
	  '  curl -i localhost:8080/function/hello' \
	  '  echo one two three | curl --data-binary @- localhost:8080/function/wc' \
	  '  for i in $$(seq 40); do curl -s "localhost:8080/function/slow?ms=2000" & done; wait' \
	  '  bin/weir-local status' \
	  '  bin/weir-local status slow' \
	  '  curl -i -d "one two three" localhost:8080/async-function/wc' \
	  '  bin/weir-local calls ID     # the ID in its Location header' \
	  '  curl -s localhost:8082/metrics | grep weir_' \
	  'Ctrl-C drains and stops it.' ''
	@exec env WEIR_PROVIDER=local WEIR_STACK=testdata/stack.yaml WEIR_DATA_DIR=bin/data \
	  WEIR_DASHBOARD_LISTEN=127.0.0.1:8083 bin/weir-local </dev/null

check: ## Vet the code and run the quick tests that a change affects: about a minute on two cores, and longer the first time
	$(VET) $(PACKAGES)
	@$(call summarize,$(TEST_PLAIN) -json -short -skip '$(NOT_QUICK)' $(call without,./cmd/... ./test/fwatchdog ./test/bodies ./test/kube/... ./test/system/... ./bench/...,$(PACKAGES)))

test: prebuild ## Run the quick tests, also of both built programs, and say which were skipped; needs only Go and git
	@$(call summarize,$(API_SERVER) $(TEST_PLAIN) -json -skip '$(NOT_QUICK)' $(call without,$(INSTALL),$(SLOWEST) $(PACKAGES)))
	@echo 'make test-slow runs the slow tests. make help lists the other targets.'

# Compiles the programs that tests start, and the tests themselves. Only linking the tests is left for later.
prebuild:
	@echo 'Building the tests and their programs; the first time this takes a minute or two.'
	@CGO_ENABLED=0 $(TRIMPATH) $(GO) run ./test/support/prebuild github.com/nats-io/nats-server/v2 test/bodies/testdata/server test/kube/e2e/functions/worker & \
	  GOGC=400 CGO_ENABLED=0 $(GO) list -trimpath -test -export $(PACKAGES) >/dev/null && wait $$!

lint: draw-deps ## Check Go, JavaScript, Python, shell and the workflows; after make lint-deps
	.ci/lint/run.sh
	@files=$$(gofmt -l $$(git ls-files --cached --others --exclude-standard '*.go')); \
	  test -z "$$files" || { echo "$$files"; echo 'run gofmt -w on these'; exit 1; }
	$(VET) $(PACKAGES)
	cd $(DRAW) && $(VET) ./...
	cd test/kube/cluster && $(VET) .
	@# These programs are not kept. Without optimization, compiling takes a third less time. Kubernetes' packages are the same on macOS.
	GOOS=darwin GOARCH=arm64 GOGC=400 CGO_ENABLED=0 $(GO) build -trimpath -tags nokubernetes -gcflags 'all=-N -l -dwarf=false' -ldflags=-w . ./cmd/...
	$(STATICCHECK) $(PACKAGES)
	cd $(DRAW) && $(STATICCHECK) ./...

image: ## Build the image that functions copy fwatchdog from (ENGINE, IMAGE, PLATFORM, GO_IMAGE, IMAGE_FLAGS)
	$(call build-image,image,Dockerfile.watchdog,$(IMAGE))

# $(call build-image,TARGET,DOCKERFILE,NAME)
define build-image
	@engine='$(ENGINE)'; export DOCKER_BUILDKIT=1; \
	if [ -z "$$engine" ]; then \
	  if docker info >/dev/null 2>&1; then engine=docker; \
	  elif podman --version >/dev/null 2>&1; then engine=podman; \
	  elif buildah --version >/dev/null 2>&1; then engine=buildah; \
	  else echo 'make $(1) needs docker with a running engine, podman or buildah' >&2; exit 1; fi; \
	fi; \
	set --; \
	if [ $$engine != docker ]; then set -- --format docker --build-arg BUILDPLATFORM=linux/$$($(GO) env GOHOSTARCH); fi; \
	set -x; $$engine build "$$@" --platform $(PLATFORM) $(if $(GO_IMAGE),--build-arg GO_IMAGE=$(GO_IMAGE)) \
	  --build-arg VERSION=$(VERSION) --build-arg COMMIT=$(COMMIT) $(IMAGE_FLAGS) -f $(2) -t $(3) .
endef

##@ More tests

test-slow: prebuild ## Run the tests that make test leaves out because they take seconds each
	@$(call summarize,$(API_SERVER) $(TEST_PLAIN) -json -run '$(call marked,slow)' $(SLOWEST) $(shell test/support/marked.sh packages slow) \
	  && cd test/kube/cluster && $(TEST_PLAIN) -json .)

test-load: ## Run the tests that need an idle machine, such as floods and network partitions
	@$(call summarize,$(TEST_PLAIN) -json -p 1 $(call only,idle))

test-race: ## Test the concurrent packages, and fwatchdog's sleep, hibernation and limits, with the race detector; needs a C compiler
	@$(call summarize,$(TEST_RACE) -json -skip '$(call marked,simulation)' $(filter-out $(shell $(GO) list -e ./internal/kube/...),$(IN_PROCESS)) \
	  && RACE_FWATCHDOG=1 $(TEST_PLAIN) -json -parallel 8 $(call only,race))

test-install: ## Test the Go module and the installed programs; as root with buildah, also the images
	@$(call summarize,$(TEST_PLAIN) -json $(INSTALL) && $(TEST_PLAIN) -json -run '$(IMAGE_TESTS)' ./test/fwatchdog)

test-diagrams: draw-deps ## Test the simulator, and that the diagrams of the docs are up to date
	@$(call summarize,cd $(DRAW) && $(TEST_PLAIN) -json ./...)

# bench/draw lists weir's dependencies as indirect ones, which Dependabot leaves alone. This raises them to the versions that weir needs.
draw-deps:
	@cd $(DRAW) && $(GO) list -mod=mod -deps -test ./... >/dev/null

browser: samples test/browser/node_modules ## Test the dashboard and the starting page in Chromium; with SOAK=1, under load for ten minutes
	node --test --test-reporter=spec --test-concurrency=1 test/browser/*.test.js

test/browser/node_modules: test/browser/package-lock.json | node-deps
	cd test/browser && npm ci --no-audit --no-fund

test-oldest-nats: ## Test the store with the oldest nats-server that docs/guides/store.md allows
	GOBIN=$(CURDIR)/bin/oldest-nats $(GO) install github.com/nats-io/nats-server/v2@v2.11.0
	NATS_SERVER=$(CURDIR)/bin/oldest-nats/nats-server $(TEST_PLAIN) -count=1 $(NATS)

test-helm4: bin/helm4/bin/helm ## Test the chart with Helm 4 (with micromamba); the other targets use Helm 3
	@$(call summarize,export TEST_HELM=$(CURDIR)/$< && $(TEST_PLAIN) -json ./test/kube/chart && $(API_SERVER) $(TEST_PLAIN) -json -run OfChart ./internal/kube)

bin/helm4/bin/helm:
	$(call conda,bin/helm4,kubernetes-helm=4.2.0)

NODE_VERSIONS = 22 24 $(NODE)
test-node: $(NODE_VERSIONS:%=bin/node%/bin/node) ## Test the Node template with each of NODE_VERSIONS (with micromamba)
	for version in $(NODE_VERSIONS); do \
	  export PATH="$(CURDIR)/bin/node$$version/bin:$$PATH"; node --version; \
	  $(TEST_PLAIN) -count=1 -v -run '^TestNodeTemplate|^TestTemplate/node' ./test/fwatchdog || exit 1; \
	done

node-deps:
	@[ "$$(node -p 'parseInt(process.versions.node) >= $(NODE)' 2>/dev/null)" = true ] || $(MAKE) bin/node$(NODE)/bin/node

# Debian has no pm2.
pm2: node-deps
	@command -v pm2-runtime >/dev/null || npm install --global --ignore-scripts --no-audit --no-fund pm2@7.1.4 >/dev/null

bin/node%/bin/node:
	$(call conda,bin/node$*,nodejs=$*)

test-cgroup2: ## Test the guards, PID 1, sleep, hibernation and the sidecar on cgroup v2: as root on this machine if it has that, else in qemu
	test/system/cgroup2/run.sh

test-containers: node-deps ## Build the images with podman, and run them, the README's lines on real programs, and examples/compose (as root, with micromamba)
	test/system/containers/run.sh

bin/ollama/bin/ollama:
	$(call conda,bin/ollama,'ollama=0.24.0=cpu*')

bin/compose/bin/docker-compose:
	$(call conda,bin/compose,docker-compose=5.5.1)

test-interop: ## Run grpc-go's interop client against fwatchdog and weir
	GOGC=400 CGO_ENABLED=0 $(GO) build -C test/system/interop -trimpath -buildvcs=false -ldflags '-s -w' -o $(CURDIR)/bin/interop/ tool
	INTEROP=$(CURDIR)/bin/interop $(GO) test -ldflags=-w -count=1 -v -run '^TestGRPCInterop$$' ./test/fwatchdog

test-programs: node-deps ## Serve real programs, such as PHP and Streamlit, with sleep and limits, and follow the recipes with other tools (with micromamba)
	test/system/programs/run.sh

# With only the plugins of examples/other-tools/telegraf.conf.
bin/telegraf/telegraf:
	GOBIN=$(CURDIR)/$(@D) GOGC=400 CGO_ENABLED=0 $(GO) install -trimpath -ldflags '-s -w' \
	  -tags custom,inputs.amqp_consumer,outputs.http,parsers.value,serializers.template github.com/influxdata/telegraf/cmd/telegraf@v1.37.2

test/system/programs/node_modules: test/system/programs/package-lock.json
	cd test/system/programs && npm ci --no-audit --no-fund --ignore-scripts

bin/streamlit/bin/streamlit: test/system/programs/testdata/streamlit.yml
	$(call conda,bin/streamlit,-f $<)

soak: draw-deps ## Run the load, crash and random tests with many rounds; over an hour on two cores, before a release and after changes of concurrent code
	SOAK=1 $(API_SERVER) $(TEST_RACE) -count=1 -timeout 3h -skip '$(call marked,model)' $(IN_PROCESS)
	SOAK=1 $(TEST_PLAIN) -count=1 -timeout 3h $(call only,model)
	@# With the race detector, NATS can exceed the timeout for a message of 8 MiB. make test-slow runs that test.
	SOAK=1 $(TEST_RACE) -count=1 -timeout 3h -skip TestStoreEmbedded/Sizes $(NATS)
	SOAK=1 $(TEST_PLAIN) -count=1 -timeout 3h -skip '$(call marked,idle)' $(BLACK_BOX)
	SOAK=1 $(TEST_PLAIN) -count=1 -timeout 3h -p 1 $(call only,idle)
	RACE_FWATCHDOG=1 $(TEST_PLAIN) -count=1 -skip '$(IMAGE_TESTS)' ./test/fwatchdog
	RACE_FWATCHDOG=1 $(TEST_PLAIN) -count=1 $(call only,race-soak)
	cd $(DRAW) && SOAK=1 $(TEST_PLAIN) -count=1 -timeout 3h ./...

faults: ## Inject the faults of test/faults one at a time, and check that tests find each; after make e2e-deps
	WEIR_KUBE_BIN=$(CURDIR)/bin/kube CGO_ENABLED=0 $(TRIMPATH) $(GO) run ./test/faults

fuzz: draw-deps ## Run every fuzz target for FUZZTIME (20s) each
	@failed=; for dir in $$($(GO) list -f '{{.Dir}}' $(PACKAGES)) $$($(GO) list -C $(DRAW) -f '{{.Dir}}' ./...); do \
	  for target in $$(grep -ho '^func Fuzz[A-Za-z0-9_]*' $$dir/*_test.go 2>/dev/null | sed 's/func //'); do \
	    echo "$$target in $$dir"; \
	    (cd $$dir && $(TEST_PLAIN) -parallel $(CPUS) -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME)) || failed="$$failed $$target"; \
	  done; done; [ -z "$$failed" ] || { echo "Failed, with the output above:$$failed"; exit 1; }

vulncheck: ## Look for known vulnerabilities in the code that the programs can call; needs the internet
	$(GOVULNCHECK) . ./cmd/...

##@ Tests on Kubernetes

# $(call tool,DIRECTORY) builds a program of a module in test/kube/cluster.
tool = GOGC=400 CGO_ENABLED=0 $(GO) build -C test/kube/cluster/$(1) -trimpath -buildvcs=false -ldflags '-s -w'
NODE_PROGRAMS = kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubelet kubectl helm

e2e-smoke-deps: bin/kubernetes/installed ## Install a Kubernetes node, kubectl, helm and faas-cli (as root, with micromamba)
	$(call tool,.) -o $(CURDIR)/bin/cluster .
	bin/cluster deps
	@# Other checkouts may use the directory behind a link.
	[ ! -L bin/kube ] || rm bin/kube
	mkdir -p bin/kube
	ln -f $(addprefix bin/kubernetes/bin/,$(NODE_PROGRAMS)) bin/kube
	$(call tool,.) -o $(CURDIR)/bin/kube/pause ./pause
	$(call tool,faas-cli) -o $(CURDIR)/bin/kube/faas-cli github.com/openfaas/faas-cli

e2e-deps: e2e-smoke-deps bin/conda/bin/prometheus bin/traefik/bin/traefik ## The same, and the other programs that make e2e needs
	bin/cluster deps -servers
	$(call tool,hey) -o $(CURDIR)/bin/kube/hey github.com/rakyll/hey
	$(call tool,prometheus-adapter) -o $(CURDIR)/bin/kube/prometheus-adapter sigs.k8s.io/prometheus-adapter/cmd/adapter
	@# conda-forge has no Prometheus that can discover EndpointSlices of discovery.k8s.io/v1.
	$(call tool,prometheus) -tags remove_all_sd,enable_kubernetes_sd -o $(CURDIR)/bin/prometheus github.com/prometheus/prometheus/cmd/prometheus

bin/kubernetes/installed: test/kube/cluster/environment.yml
	$(call conda,bin/kubernetes,-f $<)

# For the test of examples/hpa. Debian's Prometheus cannot discover pods.
bin/conda/bin/prometheus:
	$(call conda,bin/conda,prometheus=2.34)

bin/traefik/bin/traefik:
	$(call conda,bin/traefik,traefik=3.7.1)

e2e-smoke: ## Try the main features on a real Kubernetes node in five minutes, as root, after make e2e-smoke-deps
	E2E=1 $(TEST_E2E) -timeout 10m -run '^TestSmoke' ./test/kube/e2e

e2e: ## Try weir on a real Kubernetes node on this machine, as root, after make e2e-deps
	E2E=1 $(TEST_E2E) -timeout 110m ./test/kube/e2e

e2e-long: ## The same with the long loops
	E2E=1 E2E_LONG=1 $(TEST_E2E) -timeout 160m ./test/kube/e2e

e2e-nodes: ## Try weir on three nodes, through a power cut and a partition, as root, after make e2e-smoke-deps
	E2E=1 E2E_WORKERS=2 $(TEST_E2E) -timeout 40m -run '^TestThreeNodes' ./test/kube/e2e

cluster-test: ## Test the Kubernetes cluster itself, as root, after make e2e-smoke-deps
	cd test/kube/cluster && $(GO) test -count=1 -v -timeout 20m . -cluster

##@ Install and release

image-weir: ## Build the image of weir (ENGINE, IMAGE_WEIR, PLATFORM, GO_IMAGE, IMAGE_FLAGS)
	$(call build-image,image-weir,Dockerfile,$(IMAGE_WEIR))

kube-install: ## Build the images, and install or update weir and a sample in kubectl's cluster (docs/reference/kubernetes.md)
	@$(KUBE_ENV) deploy/install.sh

kube-images: ## Only build the images and send them to that cluster, with the chart's version as their tag
	@$(KUBE_ENV) deploy/images.sh

# make also passes the variables of its command line to the scripts.
KUBE_ENV = GO='$(GO)' HELM='$(HELM)' LDFLAGS='$(LDFLAGS)'

# goreleaser has no flag that limits a release to one platform, so sed narrows its configuration.
deb: bin/goreleaser/bin/goreleaser ## Build the Debian package for this machine's architecture into dist/ (with micromamba)
	sed -e 's/goos: \[[^]]*]/goos: [linux]/' -e 's/goarch: \[[^]]*]/goarch: [$(shell $(GO) env GOHOSTARCH)]/' \
	  -e 's/formats: \[deb, rpm]/formats: [deb]/' .goreleaser.yaml >bin/goreleaser/deb.yaml
	GOGC=400 $< release --config bin/goreleaser/deb.yaml --snapshot --clean --skip=archive,sbom,sign

bin/goreleaser/bin/goreleaser: release/environment.yml
	$(call conda,bin/goreleaser,$(shell grep -o 'goreleaser=.*' $<))

release-snapshot: ## Build the files, images and chart of a release into dist/, without signatures (release/README.md)
	goreleaser release --snapshot --clean --skip=sign
	release/oci.sh build

release-check: release-snapshot ## Check the workflows, and that a second build of the release gives the same bytes
	actionlint
	sums=$$(find dist/checksums.txt dist/oci -type f | xargs sha256sum) && $(MAKE) release-snapshot && echo "$$sums" | sha256sum --check --quiet
	@echo 'both builds are identical'

##@ Measure

bench: bench-deps ## Measure the tables of docs/internals/performance.md, as root; OF_WATCHDOG=path adds of-watchdog
	$(GO) run ./bench $(if $(OF_WATCHDOG),-of-watchdog $(OF_WATCHDOG))

bench-functions: ## Measure weir with 1,000 functions, as root after e2e-smoke-deps; ONLY=regexp selects scenarios, BASELINE=/path adds another weir
	@# The test builds programs, but has no network.
	$(GO) mod download
	MANY_FUNCTIONS=1000 WEIR_KUBE_BIN=$(CURDIR)/bin/kube $(TEST_E2E) -timeout 30m -exec 'unshare --net' -run '^TestManyFunctions$$/($(ONLY))' ./internal/kube

bench-deps: bin/express/server.js bin/jupyterlab/bin/jupyter-lab ## Install the programs that make bench needs, with apt-get, npm and micromamba
	bash -c '. test/support/packages.sh && need django-admin:python3-django fincore:util-linux-extra java:default-jre-headless \
	  $$(test -d /usr/lib/python3/dist-packages/PIL || echo pillow:python3-pil) \
	  parallel:parallel xz:xz-utils wrk:wrk nginx:nginx-light haproxy:haproxy ip:iproute2 nsenter:util-linux \
	  convert:imagemagick ffmpeg:ffmpeg gunicorn:gunicorn /usr/bin/flask:python3-flask javac:default-jdk-headless \
	  uvicorn:uvicorn $$(for p in starlette httptools uvloop; do test -d /usr/lib/python3/dist-packages/$$p || echo python3-$$p:python3-$$p; done) \
	  /usr/share/tomcat10/bin/catalina.sh:tomcat10 $$(test -d /usr/share/tomcat10-examples || echo tomcat10-examples:tomcat10-examples)'

bin/express/server.js: $(wildcard bench/testdata/express/*) | node-deps
	mkdir -p $(@D) && cp $(filter %.json,$^) $(@D) && cd $(@D) && npm ci --no-audit --no-fund --ignore-scripts
	cp $^ $(@D)

bin/jupyterlab/bin/jupyter-lab: bench/testdata/jupyterlab.yml
	$(call conda,bin/jupyterlab,-f $<)

sweep: ## Measure the curves of docs/internals/performance.md anew; 8 minutes, as root in a memory cgroup
	$(GO) run ./bench -sweep docs/backpressure
	$(MAKE) plots

sim: ## Simulate the autoscaler and update bench/simulations.md; TRACES=DIR also replays recorded requests
	$(GO) build -C $(DRAW) -trimpath -o ../../bin/sim ./sim
	bin/sim -docs bench $(if $(TRACES),-traces "$(TRACES)")

##@ Generated files

docs: ## Write the generated tables and the command reference anew
	CGO_ENABLED=0 $(GO) test -trimpath -vet=off ./watchdog ./internal/command/server ./internal/command/cli -run TestDocs -update

deploy: ## Write deploy/weir.yaml from the chart (HELM)
	HELM=$(HELM) deploy/make.sh

plots: ## Draw the curves of docs/internals/performance.md from the data that is checked in
	cd $(DRAW) && $(GO) run ./plot ../../docs/backpressure ../../docs/internals/performance.md

screenshot: samples test/browser/node_modules ## Write docs/dashboard.png
	node test/browser/screenshot.js docs/dashboard.png

tidy: ## Update go.mod and go.sum of weir, bench/draw, test/kube/cluster and test/system/interop, after a change of dependencies
	$(GO) mod tidy
	cd $(DRAW) && $(GO) mod tidy
	cd test/kube/cluster && $(GO) mod tidy
	cd test/system/interop && $(GO) mod tidy

##@ The checkout

lint-deps: .ci/lint/node_modules bin/lint/bin/ruff ## Install the linters into the checkout, with npm and micromamba

.ci/lint/node_modules: .ci/lint/package-lock.json | node-deps
	cd .ci/lint && npm ci --no-audit --no-fund

bin/lint/bin/ruff: .ci/lint/environment.yml
	$(call conda,bin/lint,-f $<)

# $(call conda,DIRECTORY,PACKAGES) installs programs from conda-forge.
define conda
	@command -v micromamba >/dev/null || { echo 'Installing $(1) needs micromamba: see https://mamba.readthedocs.io' >&2; exit 1; }
	rm -rf $(1)
	micromamba create -q -y -p "$(CURDIR)/$(1)" --override-channels -c conda-forge $(2)
	touch $@
endef

clean: ## Remove what was built
	rm -rf bin dist
