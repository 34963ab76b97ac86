# Plays the scenarios here, and sees that a native run finds what it is there for.
set -eu
cd "$(dirname "$0")"
unset KELSON_COMPONENT
kelson framework build --sdk
sh .kelson/sdk/native/test.sh

finds() {
    call="call: {verb: misbehave, arguments: $1}"
    echo "steps: [apply: {kind: Feeder, name: a, spec: {}}, $call, $call]" > .kelson/fault.yaml
    if said=$(.kelson/native/test .kelson/fault.yaml 2>&1) || ! echo "$said" | grep "$2"; then
        echo "$1 is not found: $said"
        exit 1
    fi
}

finds panic 'feeder.c:[0-9]*: on purpose'
finds overflow 'heap-buffer-overflow.*feeder.c'
finds static 'the first of a new instance'

# Offers that nobody takes are not read, nor refusals that nobody asks for.
printf '#!/bin/sh\nkelson "$@" | tee .kelson/shown\n' > .kelson/tap
chmod +x .kelson/tap
echo 'steps: [agents: {}, apply: {kind: Fickle, name: a, spec: {}}]' > .kelson/fickle.yaml
KELSON_BIN=.kelson/tap .kelson/native/test .kelson/fickle.yaml
# There is no task, so a template is what an offer is for.
if ! grep -q '"template":\[0]' .kelson/shown || grep -E '"(offer|reason)":\[' .kelson/shown; then
    echo "nothing is offered, or more is read than is needed"
    exit 1
fi
