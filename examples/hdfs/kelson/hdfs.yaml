apiVersion: kelson/v1
kind: Stateful
metadata: {name: hdfs}
spec:
  groups: [{name: journal, count: 3}, {name: name, count: 2}, {name: data, count: 3}]
  minHealthyTime: 100ms
  tasks:
    - name: node
      group: journal
      run:
        command: sh
        args: [hdfs.sh, journalnode]
        files: [{path: hdfs.sh, source: kelson/hdfs.sh}]
      ports: [{name: rpc}]
      volumes: [{name: edits, size: 1Mi, path: data}]
      readiness: {command: {command: test, args: [-e, ready]}, interval: 500ms}
    - name: bootstrap
      group: journal
      goal: once
      run:
        command: sh
        args: [hdfs.sh, bootstrap, "${PEERS_JOURNAL_RPC}"]
        files: [{path: hdfs.sh, source: kelson/hdfs.sh}]
      peers: ["journal:rpc"]
      volumes: [{name: edits, size: 1Mi, path: data}]
    - name: format
      group: name
      goal: once
      run:
        command: sh
        args: [hdfs.sh, format, "${PEERS_JOURNAL_RPC}"]
        files: [{path: hdfs.sh, source: kelson/hdfs.sh}]
      peers: ["journal:rpc"]
      volumes: [{name: image, size: 1Mi, path: data}]
    - name: bootstrap
      group: name
      goal: once
      run:
        command: sh
        args: [hdfs.sh, bootstrap, "${PEERS_NAME_RPC}"]
        files: [{path: hdfs.sh, source: kelson/hdfs.sh}]
      peers: ["name:rpc"]
      volumes: [{name: image, size: 1Mi, path: data}]
    - name: node
      group: name
      run:
        command: sh
        args: [hdfs.sh, namenode]
        files:
          - {path: hdfs.sh, source: kelson/hdfs.sh}
          - {path: site.conf, content: "journals=${PEERS_JOURNAL_RPC}", template: true}
      peers: ["journal:rpc"]
      ports: [{name: rpc}]
      volumes: [{name: image, size: 1Mi, path: data}]
      readiness: {command: {command: test, args: [-e, ready]}, interval: 500ms}
    - name: zkfc-format
      group: name
      goal: once
      run:
        command: sh
        args: [hdfs.sh, zkfc-format]
        files: [{path: hdfs.sh, source: kelson/hdfs.sh}]
    - name: zkfc
      group: name
      run:
        command: sh
        args: [hdfs.sh, zkfc]
        files: [{path: hdfs.sh, source: kelson/hdfs.sh}]
      readiness: {command: {command: test, args: [-e, ready]}, interval: 500ms}
    - name: node
      group: data
      run:
        command: sh
        args: [hdfs.sh, datanode, "${PEERS_NAME_RPC}"]
        files: [{path: hdfs.sh, source: kelson/hdfs.sh}]
      peers: ["name:rpc"]
      volumes: [{name: blocks, size: 1Mi, path: data}]
      readiness: {command: {command: test, args: [-e, ready]}, interval: 500ms}
  plans:
    - name: deploy
      phases:
        - {name: journal, group: journal, tasks: [node], strategy: parallel}
        - {name: first-name, group: name, only: [0], tasks: [format, node]}
        - {name: second-name, group: name, only: [1], tasks: [bootstrap, node]}
        - {name: zkfc-format, group: name, only: [0], tasks: [zkfc-format]}
        - {name: zkfc, group: name, tasks: [zkfc]}
        - {name: data, group: data, tasks: [node], strategy: parallel}
    - name: recover
      phases:
        - {name: journal, group: journal, tasks: [bootstrap, node]}
        - {name: name, group: name, tasks: [bootstrap, node, zkfc]}
