#!/usr/bin/env bash
# Usage: control.sh api-server | controllers | scheduler | kubeconfig [URL]
set -euo pipefail
umask 077
PATH="$PWD/dist/bin:$PATH"
# shellcheck source-path=SCRIPTDIR source=credentials.sh
. ./credentials.sh

api_server() {
    local address
    address=$(getent ahostsv4 "$HOST" | sed -n '1s/ .*//p')
    openssl x509 -in ca.pem -out ca.crt
    openssl x509 -in etcd-ca.pem -out etcd-ca.crt
    issue ca.pem /CN=kube-apiserver "DNS:$service,DNS:$NAME" >server.pem
    issue ca.pem /O=system:masters/CN=kube-apiserver >kubelet-client.pem
    issue etcd-ca.pem /CN=kube-apiserver >etcd-client.pem
    # Without the endpoint reconciler, nothing dials the advertised address.
    exec kube-apiserver --bind-address="$address" --secure-port="$PORT" \
        --advertise-address=127.0.0.1 --external-hostname=localhost --endpoint-reconciler-type=none \
        --tls-cert-file=server.pem --tls-private-key-file=server.pem --client-ca-file=ca.crt \
        --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --profiling=false \
        --etcd-servers="https://$ETCD.$zone.kelson.internal:2379" --etcd-prefix="/$NAME" \
        --etcd-cafile=etcd-ca.crt --etcd-certfile=etcd-client.pem --etcd-keyfile=etcd-client.pem \
        --kubelet-preferred-address-types=InternalIP --kubelet-certificate-authority=ca.crt \
        --kubelet-client-certificate=kubelet-client.pem --kubelet-client-key=kubelet-client.pem \
        --service-account-issuer="https://$service" --service-account-key-file=service-accounts.pem \
        --service-account-signing-key-file=service-accounts.pem --service-cluster-ip-range=10.96.0.0/16
}

case $1 in
api-server) api_server ;;
controllers)
    openssl x509 -in ca.pem -out ca.crt
    print_kubeconfig /CN=system:kube-controller-manager >kubeconfig
    exec kube-controller-manager --kubeconfig=kubeconfig --secure-port=0 --cloud-provider= \
        --use-service-account-credentials --root-ca-file=ca.crt --flex-volume-plugin-dir=plugins
    ;;
scheduler)
    print_kubeconfig /CN=system:kube-scheduler >kubeconfig
    exec kube-scheduler --kubeconfig=kubeconfig --secure-port=0
    ;;
kubeconfig)
    DAYS=365 print_kubeconfig /O=system:masters/CN=admin "${2:-https://$KELSON_HOST_ADDRESS:$KELSON_HOST_PORT_HTTPS}"
    ;;
*) echo "unknown command: $1" >&2 && exit 2 ;;
esac
