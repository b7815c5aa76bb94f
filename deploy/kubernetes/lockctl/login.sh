#!/bin/sh
# Runs lockctl with the services' credentials, so that `check` verifies their permissions. Only `list` and `--all` connect as
# `operator`, because the services' user is not allowed to run SCAN.
set -euf

case " $* " in
*' -- '*) ;;
*' list '* | *' --all '*)
    if [ -z "${OPERATOR_PASSWORD:-}" ]; then
        echo 'lockctl: list and --all need operator-password in the Secret lock-redis; add it, then restart the lock nodes and this pod' >&2
    else
        nodes=
        IFS=,
        for node in $LOCK_NODES; do
            nodes="$nodes,${node%%://*}://operator:$OPERATOR_PASSWORD@${node#*@}"
        done
        LOCK_NODES=${nodes#,}
    fi
    ;;
esac

unset OPERATOR_PASSWORD
exec /usr/local/bin/lockctl "$@"
