apiVersion: kelson/v1
kind: Package
metadata: {name: arcadedb}
spec:
  version: 1.0.0
  description: A replicated graph and document database with SQL over HTTP.
  homepage: https://arcadedb.com
  license: Apache-2.0
  keywords: [database, graph, document]
  options:
    replicas: {type: integer, enum: [1, 3, 5], immutable: true, description: Number of servers.}
    database: {type: string, pattern: "[A-Za-z][A-Za-z0-9_]*", immutable: true, description: The database that the first start creates.}
    tls: {type: boolean, description: Serve clients over HTTPS instead of HTTP.}
    cpus: {type: cpus, description: CPUs of each server.}
    memory: {type: bytes, minimum: 512Mi, description: Memory of each server. Half of it is the heap.}
    disk: {type: bytes, description: Volume size of each server.}
    jvmOptions: {type: string, description: "More JVM options, including settings as -Darcadedb.NAME=VALUE."}
  secrets:
    password: {generate: password}
    replication: {generate: password, rotate: []}
  connect:
    - {label: Primary, workload: "Stateful/$(vars.name)", port: http, subset: primary}
    - {label: User, text: root}
    - {label: Password, secret: password}
    - {label: CA, text: kelson workload-ca show, when: tls}
