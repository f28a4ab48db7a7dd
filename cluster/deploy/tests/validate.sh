#!/usr/bin/env bash
# Validates the deployment files with their own tools. Run as root: it makes a network namespace.
set -euo pipefail
for tool in agora docker-compose etcd helm ip kube-apiserver kubectl openssl promtool systemd-analyze; do
    command -v "$tool" >/dev/null || { echo "$tool is not on the PATH" >&2; exit 2; }
done
[ "${1:-}" = --isolated ] || exec unshare --net "$0" --isolated
ip link set lo up
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill -9; wait 2>/dev/null; rm -rf "$work"' EXIT
export KUBECONFIG=$work/kubeconfig KUBECACHEDIR=$work/cache

helm lint --strict helm
promtool test rules monitoring/alerts.test.yaml
docker-compose -f compose/compose.yaml --profile tools config --quiet
for unit in systemd/*; do
    sed "s|/usr/local/bin/agora|$(command -v agora)|" "$unit" >"$work/${unit#*/}"
done
systemd-analyze verify --recursive-errors=no "$work"/agora{@product-1.service,-backup.service,-backup.timer}

token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >"$work/tokens"
openssl genrsa -out "$work/accounts.key" 2048
etcd --data-dir "$work/etcd" >"$work/etcd.log" 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir "$work" --token-auth-file "$work/tokens" \
    --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none \
    --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer https://localhost \
    --service-account-key-file "$work/accounts.key" --service-account-signing-key-file "$work/accounts.key" \
    >"$work/apiserver.log" 2>&1 &
kube() {
    kubectl --server https://127.0.0.1:6443 --certificate-authority "$work/apiserver.crt" --token "$token" "$@"
}
until kube get --raw /readyz >/dev/null 2>&1; do
    [ "$SECONDS" -lt 180 ] || { tail "$work"/*.log; exit 1; }
    sleep 1
done
kube create namespace shop
kube label namespace shop pod-security.kubernetes.io/warn=restricted
# Validates the objects that a command prints. No pipe: with a trap set, a signal between its forks could hang bash.
dry_run() {
    "$@" >"$work/objects.yaml"
    kube apply --namespace shop --dry-run=server --validate=strict --warnings-as-errors -f "$work/objects.yaml"
}
dry_run helm/secrets.sh --new-ca agora shop "$work/tls"
dry_run helm template agora helm --namespace shop
dry_run helm template agora helm --namespace shop --set antiAffinity.required=false,publicTlsSecret=public \
    --set components.buyer.serviceType=LoadBalancer,env.AGORA_LOG=debug,storageClassName=fast
echo "all deployment files are valid"
