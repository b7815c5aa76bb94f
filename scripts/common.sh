# shellcheck shell=bash
# Functions that several scripts use.

say() { printf '\n== %s\n' "$*"; }

fail() {
    printf '%s: %s\n' "$0" "$*" >&2
    exit 1
}

has() { command -v "$1" >/dev/null 2>&1; }

# The compiler is faster with huge pages. Redis reads this variable too, so the test harness removes it.
with_huge_pages() {
    if [[ -d /sys/kernel/mm/transparent_hugepage ]]; then local -x MALLOC_CONF=thp:always,metadata_thp:always; fi
    "$@"
}

# Prints the features of lock-runtime, one in each line: features_of WORKSPACE
features_of() {
    cargo metadata --manifest-path "$1/Cargo.toml" --format-version 1 --no-deps |
        jq --exit-status --raw-output '.packages[] | select(.name == "lock-runtime") | .features | keys[] | select(. != "default" and (startswith("_") | not))'
}

# The features of all tests. The drivers for ORMs are slow to compile, so only tests/orms has them.
# shellcheck disable=SC2034
test_features=(--features "lock-runtime/_server-tests,lock-runtime/axum,lock-runtime/cron,lock-runtime/metrics,lock-runtime/remember,lock-runtime/sqlx-08,lock-runtime/sqlx-09,lock-runtime/tls,lock-tests/drivers,lock-examples/metrics,lock-examples/payments,lock-examples/sqlite,lock-examples/tls,lockctl/database,lockctl/tls")
