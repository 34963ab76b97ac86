# A change is refused, though each of the two is taken by itself.
steps:
  - invalid: {kind: Feeder, before: {size: 2}, spec: {size: 1}, says: was 2}
  - apply: {kind: Feeder, name: a, spec: {size: 1}}
