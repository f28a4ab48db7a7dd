#!/usr/bin/env bash
# Usage: rollout.sh RELEASE COMPONENT...
# Replaces the outdated pods of these groups, each only while its group can spare it. Runs in the cluster.
set -uo pipefail
release=$1
shift
account=/var/run/secrets/kubernetes.io/serviceaccount
namespace=$(<$account/namespace)
declare -A reported

# Usage: call PATH [CURL_FLAG...]. The token is read each time, since it rotates.
call() {
    echo "Authorization: Bearer $(<$account/token)" |
        curl --silent --show-error --fail --max-time 10 --cacert $account/ca.crt --header @- \
            --header 'Content-Type: application/json' "https://kubernetes.default.svc/$1" "${@:2}"
}

# Takes one step, and prints it.
advance() {
    local pods=api/v1/namespaces/$namespace/pods set members step verb pod uid version options
    local labels=app.kubernetes.io/name=agora,app.kubernetes.io/instance=$release,app.kubernetes.io/component=$1
    set=$(call "apis/apps/v1/namespaces/$namespace/statefulsets/$release-$1") || return
    members=$(call "$pods?labelSelector=$labels") || return
    step=$(echo "$set$members" | jq --raw-output --from-file "$(dirname "$0")/rollout.jq") || return
    read -r verb pod uid version <<<"$step"
    # The pod must still be as it was judged.
    options='{"preconditions": {"uid": "'$uid'", "resourceVersion": "'$version'"}}'
    case $verb in
    evict)
        # The disruption budget makes this atomic with respect to a node drain.
        call "$pods/$pod/eviction" --output /dev/null --data '{"apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"name": "'"$pod"'"}, "deleteOptions": '"$options"'}' && echo "evicted $pod"
        ;;
    delete) call "$pods/$pod" --output /dev/null --request DELETE --data "$options" && echo "deleted $pod" ;;
    *) echo "$step" ;;
    esac
}

trap exit TERM
while true; do
    for component; do
        outcome=$(advance "$component" 2>&1)
        [ "$outcome" = "${reported[$component]:-}" ] || echo "$release-$component: $outcome"
        reported[$component]=$outcome
    done
    sleep 5
done
