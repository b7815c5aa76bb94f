#!/bin/sh
# Stops all workloads with the label lock-redis-client, except lockctl, and starts them again. Both can be repeated.
# A stopped workload has the label lock-redis-stopped, whose value is its number of replicas if it has one.
set -eu

# Prints the lines of a template for some workloads: lines KINDS SELECTOR TEMPLATE
lines() {
    kubectl -n "$namespace" get "$1" -l "$2" -o go-template="{{range .items}}$3{{\"\\n\"}}{{end}}"
}

# Calls kubectl for each line that is not empty: each KINDS SELECTOR TEMPLATE KUBECTL_ARGUMENT...
each() {
    found=$(lines "$1" "$2" "$3")
    shift 3
    printf '%s\n' "$found" | xargs -r -L 1 kubectl -n "$namespace" "$@"
}

name='{{.kind}}/{{.metadata.name}}'
stopped=lock-redis-stopped

stop() {
    clients='lock-redis-client=true,app.kubernetes.io/name!=lockctl'
    # A workload that was not running gets no label, so `start` leaves it as it is.
    each deployment,statefulset "$clients" "{{if .spec.replicas}}$name $stopped={{.spec.replicas}}{{end}}" label --overwrite
    each daemonset,cronjob "$clients" "{{if not .spec.suspend}}$name $stopped=true{{end}}" label --overwrite
    each deployment,statefulset "$stopped" "$name" scale --replicas=0
    each cronjob "$stopped" "$name" patch -p '{"spec":{"suspend":true}}'
    # No machine has this label.
    each daemonset "$stopped" "$name" patch -p '{"spec":{"template":{"spec":{"nodeSelector":{"lock-redis-stopped":"true"}}}}}'
}

start() {
    replicas="{{index .metadata.labels \"$stopped\"}}"
    # An apply may have set a new number in the meantime.
    each deployment,statefulset "$stopped" "{{if not .spec.replicas}}$name --replicas=$replicas{{end}}" scale
    each cronjob "$stopped" "$name" patch -p '{"spec":{"suspend":false}}'
    each daemonset "$stopped" "$name" patch -p '{"spec":{"template":{"spec":{"nodeSelector":{"lock-redis-stopped":null}}}}}'
    each deployment,statefulset,daemonset,cronjob "$stopped" "$name $stopped-" label
}

case $#:${1:-} in
    2:stop | 2:start)
        namespace=$2
        "$1"
        ;;
    *) echo 'usage: sh services.sh stop|start NAMESPACE' >&2 && exit 2 ;;
esac
