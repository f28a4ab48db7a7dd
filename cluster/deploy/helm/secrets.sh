#!/usr/bin/env bash
# Issues or renews a release's certificates from the CA in DIR, and prints them as Secrets.
# CA_FILE names another file in DIR to ship in place of ca.pem.
set -euo pipefail
if [ $# -lt 3 ]; then
    echo "usage: $0 RELEASE NAMESPACE DIR [CLUSTER_DOMAIN] | kubectl apply -f -" >&2
    exit 2
fi
release=$1 namespace=$2 directory=$3 domain=$2.svc.${4:-cluster.local}

encode() { base64 <"$directory/$1" | tr -d '\n'; }

for component in customer product financial seller buyer admin; do
    name=$release-$component
    case $component in
    admin) flags=(--role admin) ;;
    seller | buyer)
        # localhost is for `kubectl port-forward`.
        flags=(--role frontend --host "*.$name.$domain" --host "$name-api.$domain" --host localhost)
        ;;
    *) flags=(--role "$component" --host "*.$name.$domain") ;;
    esac
    agora cert "$name" --tls "$directory" "${flags[@]}" >&2
    trusted=$(encode "${CA_FILE:-ca.pem}")
    cat <<YAML
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata: {name: $name-tls, namespace: "$namespace"}
data:
  ca.crt: $trusted
  tls.crt: $(encode "$name.pem")
  tls.key: $(encode "$name.key")
YAML
done
