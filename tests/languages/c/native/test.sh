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
