apiVersion: kelson/v1
kind: PackageTest
metadata: {name: failover}
spec:
  format: 2
  profile: production
  agents: 4
  namespace: shop/eu
  set: {version: "4.3.2", memory: 768Mi, disk: 1Gi, jvmOptions: "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}
  client: client.yaml
  timeout: 8m
  steps:
    - check: [create]
    - check: [produce, "1000"]
    - start: [produce]
    # The member that created the quorum returns with an empty volume.
    - replace: {workload: "Stateful/$(vars.name)", slot: 0}
    - wait: {}
    - check: [replicated, "3"]
    - kill: {workload: "Stateful/$(vars.name)", slot: 1}
    - wait: {}
    - upgrade: {version: "4.4.0"}
    - plan: {workload: "Stateful/$(vars.name)", name: finalize}
    - shell: touch "$SCRATCH/stop"
    - finish: {}
    - check: [verify]
    # Without its volume, that member must not create a second quorum.
    - reinstall: {loseVolumes: [0]}
    - check: [produce, "100"]
    - check: [verify]
    # The drain to four moves replicas to the new broker, and the drain to three moves them back.
    - upgrade: {brokers: 4}
    - plan: {workload: "Stateful/$(vars.name)", name: drain, parameters: {KEEP: "4"}}
    # The check that follows a scale-down fails while the fourth broker has replicas.
    - shell: >-
        ! kelson exec kafka.0 -- env BROKERS=3 bash kafka.sh verify >"$SCRATCH/verify" 2>&1 &&
        grep "raise brokers again" "$SCRATCH/verify"
    - plan: {workload: "Stateful/$(vars.name)", name: drain, parameters: {KEEP: "3"}}
    # A topic that is created after the drain avoids the cordoned broker.
    - check: [create, --unreplicated]
    - check: [produce, "120", --unreplicated]
    - upgrade: {brokers: 3}
    - check: [verify, --unreplicated]
    - check: [replicated, "3"]
    - check: [verify]
