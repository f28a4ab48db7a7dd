#!/usr/bin/env bash
# Issues or renews a release's certificates from the CA in DIR, and prints them as Secrets.
# --new-ca creates the CA. CA_FILE names another file in DIR to ship in place of ca.pem.
set -euo pipefail

fail() {
    echo "$1" >&2
    exit 2
}

new_ca=false
if [ "${1:-}" = --new-ca ]; then
    new_ca=true
    shift
fi
if [[ $# -lt 3 || $# -gt 4 || " $*" = *" -"* ]]; then
    fail "usage: $0 [--new-ca] RELEASE NAMESPACE DIR [CLUSTER_DOMAIN] | kubectl apply -f -"
fi
release=$1 namespace=$2 directory=$3 domain=$2.svc.${4:-cluster.local} trusted=$3/${CA_FILE:-ca.pem}

for name in "$release" "$namespace"; do
    [[ $name =~ ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$ ]] || fail "\"$name\" is no name for a release or a namespace"
done
# Certificates from a second CA would cut each pod off from those that still have the first.
if $new_ca; then
    [ ! -e "$directory/ca.pem" ] || fail "$directory has a CA already: leave out --new-ca to renew from it"
else
    [ -f "$directory/ca.pem" ] || fail "$directory has no CA (ca.pem): check the path, or give --new-ca for a new release"
fi
[[ -z ${CA_FILE:-} || -f $trusted ]] || fail "CA_FILE names $trusted, which does not exist"

components=(customer product financial seller buyer admin)
for component in "${components[@]}"; do
    name=$release-$component
    case $component in
    admin) flags=(--role admin) ;;
    seller | buyer)
        # localhost is for `kubectl port-forward`.
        flags=(--role frontend --host "*.$name.$domain" --host localhost)
        # Every name under which a pod's DNS search path finds the Services.
        for suffix in "" ".$namespace" ".$namespace.svc" ".$domain"; do
            flags+=(--host "$name-api$suffix" --host "$name$suffix")
        done
        ;;
    *) flags=(--role "$component" --host "*.$name.$domain") ;;
    esac
    agora cert "$name" --tls "$directory" "${flags[@]}" >&2
done

encode() { base64 <"$1" | tr -d '\n'; }

# Printed last, so that a failure above applies nothing.
for name in "${components[@]/#/$release-}"; do
    cat <<YAML
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata: {name: $name-tls, namespace: "$namespace"}
data:
  ca.crt: $(encode "$trusted")
  tls.crt: $(encode "$directory/$name.pem")
  tls.key: $(encode "$directory/$name.key")
YAML
done
