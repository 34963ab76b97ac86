apiVersion: kelson/v1
kind: Package
metadata: {name: prometheus}
spec:
  version: 3.0.0
  description: A monitoring system that discovers and scrapes the cluster and its workloads.
  homepage: https://prometheus.io
  license: Apache-2.0
  keywords: [monitoring, metrics, alerting]
  options:
    version: {type: string, enum: ["2.34.0", "3.13.5"], description: Prometheus version.}
    members:
      type: string
      pattern: "((https?://)?[^/, ]+,?)+"
      description: The kernel members, as HOST:PORT separated by commas.
    ca: {type: string, description: "The cluster's CA certificates, in PEM. Setting it turns on TLS and sends the token."}
    portName: {type: string, pattern: "[a-z0-9-]+", description: Tasks are scraped at their port of this name.}
    interval: {type: string, pattern: "[0-9]+[smh]", description: Time between scrapes and between discoveries.}
    retention: {type: string, pattern: "[0-9]+[hdwy]", description: How long samples are kept.}
    rules: {type: string, description: "A rule file, in YAML."}
    config: {type: string, description: "Appended to prometheus.yml: unindented items of `scrape_configs`, then sections such as `alerting`."}
    replicas: {type: integer, minimum: 1, maximum: 5, description: Number of independent servers.}
    cpus: {type: cpus, description: CPU share of each server.}
    memory: {type: bytes, minimum: 128Mi, description: Memory limit of each server.}
    disk: {type: bytes, description: Size of each server's volume.}
    retentionSize:
      type: bytes
      maximum: 90% of $(vars.disk)
      description: Size of the data above which the oldest samples are deleted. 0 is no limit.
  secrets:
    password: {generate: password, description: Password of the user `admin`.}
    password-hash: {generate: bcrypt, template: "$(secrets.password)", description: What the servers check it against.}
    token: {generate: password, description: "A placeholder. With `ca`, store a cluster-wide reader token under this name."}
  upgrades:
    - before: 2.0.0
      keep: [version]
      note: This instance keeps Prometheus 2.34, which is no longer supported. To upgrade it, see the package's README.
    - before: 3.0.0
      # The data may exceed `disk`, and a limit would delete some of it.
      set: {retentionSize: "0"}
      note: Clients now need the user admin and its password. To limit the data to the volume, pass --unset retentionSize.
  connect:
    - {label: Query API, workload: "Service/$(vars.name)", port: http}
    - {label: User, text: admin}
    - {label: Password, secret: password}
