apiVersion: kelson/v1
kind: Package
metadata: {name: rabbitmq}
spec:
  version: 1.0.0
  description: An AMQP message broker with replicated queues.
  homepage: https://www.rabbitmq.com
  license: MPL-2.0
  keywords: [messaging, amqp, queue]
  options:
    version: {type: string, enum: ["4.2.4", "4.2.5"], description: RabbitMQ version.}
    replicas: {type: integer, enum: [1, 3, 5], immutable: true, description: Number of servers.}
    queueType: {type: string, enum: [classic, quorum], immutable: true, description: The default queue type. Classic queues are not replicated.}
    tls: {type: boolean, description: Serve AMQP and the management API over TLS instead of plaintext.}
    cpus: {type: cpus, description: CPU share of each server.}
    memory: {type: bytes, minimum: 512Mi, description: Memory limit of each server. Publishers are blocked at 60% of it.}
    disk: {type: bytes, description: Size of each server's volume.}
    plugins: {type: string, pattern: "([a-z][a-z0-9_]*(,[a-z][a-z0-9_]*)*)?", description: "Further built-in plugins, separated by commas."}
    config: {type: string, description: Further lines for rabbitmq.conf.}
  secrets:
    password: {generate: password, description: Password of the user admin.}
    cookie: {generate: password, rotate: [], description: The Erlang cookie. It grants full access to the servers.}
  connect:
    - {label: AMQP, workload: "Stateful/$(vars.name)", port: amqp}
    - {label: Management, workload: "Stateful/$(vars.name)", port: management}
    - {label: User, text: admin}
    - {label: Password, secret: password}
    - {label: TLS CA, text: kelson workload-ca show, when: tls}
    - {label: Try, text: "kelson exec $(vars.name).0 -- sh rabbitmq.sh ctl cluster_status"}
