# The commands of this repository. `./justw` runs them with a fixed version of just.

set shell := ["bash", "-euo", "pipefail", "-c"]

# Incremental compilation makes the first build a tenth slower. Set it to 1 for daily work.
export CARGO_INCREMENTAL := env("CARGO_INCREMENTAL", "0")
# With huge pages for its allocator, the compiler needs about 7 % less CPU time.
export MALLOC_CONF := env("MALLOC_CONF", "thp:always,metadata_thp:always")
export FARVIEW_PROMETHEUS := justfile_directory() / ".tools/prometheus2/usr/bin/prometheus"
export FARVIEW_PROMTOOL := justfile_directory() / ".tools/prometheus2/usr/bin/promtool"
export FARVIEW_PROMETHEUS3 := justfile_directory() / ".tools/prometheus3/usr/bin/prometheus"
export FARVIEW_PROMTOOL3 := justfile_directory() / ".tools/prometheus3/usr/bin/promtool"
export FARVIEW_MEMCACHED := justfile_directory() / ".tools/caches/usr/bin/memcached"
export FARVIEW_REDIS := justfile_directory() / ".tools/caches/usr/bin/redis-server"
export FARVIEW_AZURITE := justfile_directory() / ".tools/azurite/azurite"
export FARVIEW_MOTO := justfile_directory() / ".tools/moto"
export FARVIEW_OPENTELEMETRY := justfile_directory() / ".tools/opentelemetry"

# Together, these tests start every service, use TLS, and read and write blocks and journals.
smoke_tests := "all:: history::queries_ members::services_of_ receive::samples_exemplars_ rollups::answers::only_ rule::faults::alerts_arrive_"

# Tests may use `unwrap`, because a failed step fails the test.
clippy := "cargo clippy --workspace --all-targets --features farview-fuzz/targets -- -D warnings"

# Instruments fuzz targets, so that libFuzzer sees which code an input reaches.
covered := "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares"

# List the recipes
default:
    @just --list --unsorted

# Run three clusters and a global query; `--check` tests them and exits
demo *args: demo-parts
    target/debug/demo --farview target/debug/farview {{ args }}

[parallel, private]
demo-parts: demo-tools (compile "--bin farview --bin demo")

# Run all tests, and download what they need
test: test-parts source-lints list-tests tests-and-lints
    @integration/tools/crates save-all

# The tests often wait for servers. The lints of the compiler use that time
[parallel, private]
tests-and-lints: run-tests compiler-lints

# With this list, the tests start without Cargo, which would wait for the lints
[private]
list-tests:
    .tools/bin/cargo-nextest nextest list --workspace --list-type=binaries-only --message-format=json > target/tests.json

[private]
run-tests:
    integration/tools/tests run --binaries-metadata=target/tests.json

[parallel, private]
test-parts: tools static

# Check the format, and run lints and unit tests, for daily work
check: ui-check
    cargo fmt --check
    {{ clippy }}
    cargo test --workspace --lib --bins

# Check the format, lints, licences, sources, and the dependencies between crates
lint: source-lints compiler-lints

[private]
source-lints: deny ui-check
    packaging/version --check
    cargo fmt --check

[private]
compiler-lints:
    CARGO_TERM_QUIET=true nice -n 19 {{ clippy }}

# Test the Kubernetes manifests: render and validate them, and run the overlays without Kubernetes
k8s-check: test-parts
    cargo test --workspace --test integration -- --test-threads=2 kubernetes:: manifests:: scrape_jobs:: mesh:: self_monitoring:: image::

# Build the container image in the OCI layout in target/image, without a container engine: `./justw image amd64 arm64`
image *architectures: ui
    binaries=$(packaging/compile {{ architectures }}); integration/tools/image $binaries target/image

# Build a tarball and a Debian package in target/package: `./justw package amd64 arm64`
package *architectures: ui
    binaries=$(packaging/compile {{ architectures }}); for binary in $binaries; do packaging/build $binary target/package; done

# Build all artefacts of a release with their checksums in target/artefacts: `./justw release amd64 arm64`
release *architectures: ui
    rm -rf target/artefacts
    binaries=$(packaging/compile {{ architectures }}); packaging/release target/artefacts $binaries

# Set the version of the binary, the packages, the image and the manifests: `./justw version 1.2.3`
version number:
    packaging/version {{ quote(number) }}

# Run some end-to-end tests with the binary of the packages, under emulation if it is for another architecture
smoke architecture="arm64": test-parts
    binary=$(packaging/compile {{ architecture }}); binary=$(integration/tools/emulate $binary); FARVIEW_BINARY=$binary \
      RUSTC_WRAPPER="$PWD/integration/tools/rustc-wrapper" cargo test --workspace --test integration -- --test-threads=1 {{ smoke_tests }}

# With `--workspace` and `--examples`, the dependencies have the same features as for tests, and are compiled only once
[private]
compile *what: ui
    @integration/tools/crates restore
    cargo build --workspace --examples {{ what }}
    @integration/tools/crates save

# Builds the binary for tests, without shared libraries as in the image. Packages and images contain a copy without debug information
[private]
static: ui
    @integration/tools/crates restore
    @! readelf -l target/debug/farview 2>/dev/null | grep -q INTERP || touch services/farview/src/main.rs
    RUSTC_WRAPPER="$PWD/integration/tools/rustc-wrapper" cargo build --workspace --bins --tests
    install --strip target/debug/farview target/debug/farview-static
    @integration/tools/crates save

# Compare random queries with Prometheus: `--blocks 100 --queries 100000 --seed 7`
fuzz-promql *args: tools
    cargo build --profile ci -p farview-integration --bin fuzz_promql
    target/ci/fuzz_promql {{ args }}

# Operate simulated installations for a year each, and check every sample: `./justw years 1000`. The first seed is random by default
years runs="10" seed="" days="365":
    seed={{ seed }}; seed=${seed:-$SRANDOM}; echo "first seed: $seed"; \
      FARVIEW_YEARS_RUNS={{ runs }} FARVIEW_YEARS_SEED=$seed FARVIEW_YEARS_DAYS={{ days }} \
      cargo test --profile ci -p farview-integration --test years -- --nocapture

# Fuzz targets that build much faster without the crates for network protocols and configuration.
small_targets := "^(chunk|index|matcher|promql|render|segment|tombstones)"

# Repeat the random tests with new seeds: `./justw fuzz random 600`. Or run one of fuzz/targets: `./justw fuzz chunk 60`
fuzz target="random" seconds="60":
    @"{{ just_executable() }}" {{ if target == "random" { "fuzz-tests" } else { "fuzz-target " + target } }} {{ seconds }}

[private]
fuzz-tests seconds: test-parts
    integration/tools/tests fuzz {{ seconds }}

# Inputs that cause a failure are in target/fuzz
[private]
fuzz-target target seconds:
    mkdir -p target/fuzz/{{ target }}
    RUSTFLAGS="--cfg fuzzing {{ covered }}" cargo build --profile fuzz -p farview-fuzz --features libfuzzer --target-dir target/fuzz \
      --target {{ arch() }}-unknown-linux-gnu {{ if target =~ small_targets { "--no-default-features" } else { "" } }} --bin {{ target }}
    target/fuzz/{{ arch() }}-unknown-linux-gnu/fuzz/{{ target }} target/fuzz/{{ target }} fuzz/seeds/{{ target }} \
      -max_total_time={{ seconds }} -timeout=10 -rss_limit_mb=1024 -artifact_prefix=target/fuzz/

# Build the binary as `cargo install` does
build: ui
    cargo build --release -p farview

# Download the servers and programs of the tests into .tools/
tools:
    @integration/tools/prometheus
    @integration/tools/nextest
    @integration/tools/kustomize
    @integration/tools/kubernetes
    @integration/tools/image
    @integration/tools/envoy
    @integration/tools/browser
    @integration/tools/caches
    @integration/tools/object-stores
    @integration/tools/opentelemetry
    @integration/tools/victoriametrics

[private]
demo-tools:
    @integration/tools/prometheus
    @integration/tools/kustomize

# Build the web UI, which the next build of the binary includes
ui:
    @integration/tools/ui

[private]
ui-check:
    @integration/tools/ui check
    integration/tools/lint

# Update the picture in the README from a running `./justw demo`
screen: tools ui
    cd services/query/ui && ../../../.tools/bin/node e2e/screen.mjs http://127.0.0.1:10912 ../../../.tools/chromium/chromium ../../../docs/screen.png

# Generate the wire types from the .proto files
proto:
    UPDATE_PROTO=1 cargo test -q -p farview-proto

# Generate the pages of flags and metrics from the code
docs: tools
    UPDATE_DOCS=1 cargo test -q --workspace --test farview docs::
    UPDATE_DOCS=1 cargo test -q --workspace --test integration self_monitoring::

# Measure Farview beside its peers, and print the tables of docs/reference/performance.md; `--help` lists the options
bench *args: demo-tools (compile "--bin bench")
    @integration/tools/victoriametrics
    target/debug/bench {{ args }}

# Check the crates and the packages of the web UI for security advisories; needs access to their databases
advisories: (deny "advisories")
    integration/tools/ui-audit

# Check licences, sources and dependencies between crates
deny *what="bans licenses sources":
    @integration/tools/deny
    .tools/cargo-deny/bin/cargo-deny --locked check {{ what }}
