apiVersion: kelson/v1
kind: MyKind
metadata: {name: first}
spec:
  count: 2
  run: {command: tail, args: [-f, /dev/null]}
