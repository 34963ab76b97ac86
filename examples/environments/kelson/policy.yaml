apiVersion: kelson/v1
kind: Policy
metadata: {name: two-in-prod}
spec:
  match: {kinds: [Service], namespaces: [prod]}
  language: cel
  rule: object.spec.instances >= 2 && has(object.spec.health)
  message: a service in prod has two instances or more, and a health check
