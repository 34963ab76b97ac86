# shellcheck shell=bash
# Certificates and kubeconfigs, which each task issues for itself when it starts.

zone=$(tr / '\n' <<<"$KELSON_NAMESPACE" | tac | paste -sd .)
service=$NAME.$zone.kelson.internal

# Prints a key and its certificate. Usage: issue CA SUBJECT [ALTERNATIVE_NAMES]
issue() {
    local extensions=(-addext extendedKeyUsage=clientAuth)
    [[ -z ${3:-} ]] || extensions=(-addext extendedKeyUsage=serverAuth -addext "subjectAltName=$3")
    openssl req -config /dev/null -x509 -CA "$1" -CAkey "$1" -days "${DAYS:-3650}" -subj "$2" \
        -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout - "${extensions[@]}"
}

# Usage: print_kubeconfig SUBJECT [URL]
print_kubeconfig() {
    local pair
    pair=$(issue ca.pem "$1")
    cat <<EOF
apiVersion: v1
kind: Config
current-context: $NAME
contexts: [{name: $NAME, context: {cluster: $NAME, user: $NAME}}]
clusters:
  - name: $NAME
    cluster:
      server: ${2:-https://$service}
      tls-server-name: $service
      certificate-authority-data: $(openssl x509 -in ca.pem | base64 -w 0)
users:
  - name: $NAME
    user:
      client-certificate-data: $(openssl x509 <<<"$pair" | base64 -w 0)
      client-key-data: $(openssl pkey <<<"$pair" | base64 -w 0)
EOF
}
