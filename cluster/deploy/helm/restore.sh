#!/usr/bin/env bash
# Replaces a release's data with a backup: a local file, - for standard input, or admin:PATH in the admin pod.
# Nothing stops until the backup has loaded. After an interruption, run it again.
set -euo pipefail

fail() {
    echo "$1" >&2
    exit 2
}

[ $# = 3 ] || fail "usage: $0 RELEASE NAMESPACE FILE|-|admin:PATH"
release=$1 namespace=$2 backup=$3
labels=app.kubernetes.io/name=agora,app.kubernetes.io/instance=$release
servers="$labels,app.kubernetes.io/component in (customer,product,financial,seller,buyer)"

kube() { kubectl --namespace "$namespace" "$@"; }
admin() { kube exec "deploy/$release-admin" -- "$@"; }

# Usage: await WHAT COMMAND...
await() {
    local deadline=$((SECONDS + 900)) output
    until output=$("${@:2}" 2>&1); do
        [ $SECONDS -lt $deadline ] || fail "gave up waiting for $1: $output"
        sleep 2
    done
}

none_is_terminating() {
    local marks
    marks=$(kube get pods --selector "$servers" --output 'jsonpath={.items[*].metadata.deletionTimestamp}') &&
        [ -z "$marks" ]
}

# kubectl's own wait may take a pod's successor of the same name for the pod, and then never ends.
recreate_servers() {
    kube delete pods --selector "$servers" --wait=false >/dev/null
    await "the pods to stop" none_is_terminating
}

case $backup in
admin:*) source=${backup#admin:} input=/dev/null ;;
-) source=- input=/dev/stdin ;;
*) source=- input=$backup ;;
esac
[[ -r $input && ! -d $input ]] || fail "can't read $backup; a backup in the admin pod is admin:/backups/NAME"
sets=$(kube get statefulsets --selector "$servers" --output \
    'jsonpath={range .items[*]}{.metadata.name} {.spec.replicas} {.spec.template.spec.initContainers[*].name}{"\n"}{end}')
[ -n "$sets" ] || fail "namespace $namespace has no release $release"
pods=()
while read -r set replicas containers; do
    [[ $containers = *gate* ]] || fail "$set is from an older chart: restore into a new release"
    [ "$replicas" -gt 0 ] || fail "$set is scaled to zero: scale it up first"
    for ((ordinal = 0; ordinal < replicas; ordinal++)); do pods+=("$set-$ordinal"); done
done <<<"$sets"

# One run writes all directories, because a group's members record each other's disk ids.
echo "Loading the backup in the admin pod"
staging=$(admin sh -c 'if [ -d /backups ]; then echo /backups/.restore; else echo /tmp/.restore; fi')
admin rm -rf "$staging"
kube exec --stdin "deploy/$release-admin" -- \
    agora restore "$source" --data "$staging" --config cluster.toml <"$input" >/dev/null
members=$(admin find "$staging" -mindepth 1 -maxdepth 1 -type d -printf '%f\n')
for pod in "${pods[@]}"; do
    [[ $pod =~ -(seller|buyer)-[0-9]+$ ]] || grep -qx "$pod" <<<"$members" ||
        fail "the admin pod's cluster file does not list $pod yet: try again in a minute"
done

echo "Stopping the servers"
trap 'echo "The restore is incomplete, and the servers stay stopped: run it again." >&2' EXIT
kube create configmap "$release-restore" --from-literal restoring=true --dry-run=client --output yaml | kube apply -f -
recreate_servers
for pod in "${pods[@]}"; do
    await "$pod to stop at its init container" kube exec "$pod" --container gate -- printenv RESTORING
done
for pod in $members; do
    # Without the subshell, a signal between the pipeline's two forks would leave bash waiting for a writer with no reader.
    (admin tar -czf - -C "$staging" "$pod" |
        kube exec --stdin "$pod" --container gate -- sh install-data.sh /var/lib/agora "$pod")
done

echo "Starting the servers"
kube delete configmap "$release-restore"
recreate_servers
trap - EXIT
admin rm -rf "$staging"
await "the cluster to be healthy" admin agora health --config cluster.toml
admin agora audit --config cluster.toml
