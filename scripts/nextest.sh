# shellcheck shell=bash
# Builds the tests once, and then lists or runs them. Source scripts/common.sh first.

binaries=target/test-binaries.json
metadata=target/cargo-metadata.json

# Runs a cargo command for the workspace. All builds have the same compiler and features, so they share their results.
# That compiler is Clippy, so the lints need no build of their own: in_workspace CARGO_ARGUMENT...
in_workspace() {
    # shellcheck disable=SC2154
    RUSTC_WORKSPACE_WRAPPER=clippy-driver with_huge_pages cargo "$@" --workspace --exclude lock-benches "${test_features[@]}"
}

# Compiles the tests, and fails on a warning. Without a choice of targets, it also compiles the examples and `lockctl`: build CARGO_OPTION...
build() {
    mkdir -p target
    CARGO_BUILD_WARNINGS=deny in_workspace nextest list "$@" --list-type binaries-only --message-format json >"$binaries"
    cargo metadata --format-version 1 --all-features >"$metadata"
}

# Uses the tests that were built. It does not compile, because some tests start cargo themselves.
nextest() { cargo nextest "$1" --cargo-metadata "$metadata" --binaries-metadata "$binaries" "${@:2}"; }

run_tests() { nextest run --no-tests fail "$@"; }

# Prints the program and the name of each test, one in each line: list_tests NEXTEST_OPTION...
list_tests() { nextest list --color never --message-format oneline "$@"; }
