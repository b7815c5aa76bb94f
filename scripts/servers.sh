# shellcheck shell=bash
# Runs a command with other versions of Redis and PostgreSQL. Source scripts/common.sh first.

# shellcheck disable=SC2034
other_servers=(redis-6.2 redis-8.8 valkey-9.1)
other_postgres_versions=(12.3 18.6)

# Runs a command with a server that scripts/setup has installed: on_server NAME COMMAND...
on_server() {
    local binary=$PWD/target/conda/$1/bin/${1%-*}-server
    say "tests with $("$binary" --version)"
    LOCK_REDIS_BIN=$binary "${@:2}"
}

# Runs a command once for each other PostgreSQL version. They are installed in a temporary directory, because root starts
# its servers as `nobody`, who may be unable to read the repository.
on_other_postgres() (
    directory=$(mktemp -d)
    trap 'rm -rf "$directory"' EXIT
    for version in "${other_postgres_versions[@]}"; do
        say "installing PostgreSQL $version with micromamba"
        # Version 12.3 has no time zones of its own.
        micromamba create --yes --prefix "$directory/$version" --override-channels --channel conda-forge "postgresql=$version" tzdata >/dev/null ||
            fail "micromamba cannot install PostgreSQL $version"
        chmod -R a+rX "$directory"
        say "tests with $("$directory/$version/bin/postgres" --version)"
        LOCK_POSTGRES_BIN=$directory/$version/bin "$@"
    done
)
