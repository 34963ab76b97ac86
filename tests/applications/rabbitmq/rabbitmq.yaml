apiVersion: v1
kind: Secret
metadata: {name: rabbitmq}
stringData: {cookie: not-a-real-cookie}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: rabbitmq}
data:
  enabled_plugins: "[rabbitmq_management]."
  rabbitmq.conf: |
    loopback_users = none
    log.console = true
    cluster_formation.peer_discovery_backend = classic_config
    cluster_formation.classic_config.nodes.0 = rabbit@rabbitmq-0.peers.default.svc.cluster.local
    cluster_formation.classic_config.nodes.1 = rabbit@rabbitmq-1.peers.default.svc.cluster.local
    cluster_formation.classic_config.nodes.2 = rabbit@rabbitmq-2.peers.default.svc.cluster.local
---
apiVersion: v1
kind: Service
metadata: {name: peers}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: rabbitmq}
  ports: [{name: epmd, port: 4369}]
---
apiVersion: v1
kind: Service
metadata: {name: rabbitmq}
spec:
  type: NodePort
  selector: {app: rabbitmq}
  ports: [{name: management, port: 80, targetPort: management, nodePort: 30672}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: rabbitmq}
spec:
  serviceName: peers
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: rabbitmq}}
  template:
    metadata: {labels: {app: rabbitmq}}
    spec:
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector: {matchLabels: {app: rabbitmq}}
              topologyKey: kubernetes.io/hostname
      initContainers:
        - name: cookie
          image: REGISTRY/rabbitmq:1
          command: [install, -m, "400", /secret/cookie, /target/.erlang.cookie]
          volumeMounts:
            - {name: secret, mountPath: /secret}
            - {name: home, mountPath: /target}
      containers:
        - name: rabbitmq
          image: REGISTRY/rabbitmq:1
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: RABBITMQ_USE_LONGNAME, value: "true"}
            - {name: RABBITMQ_NODENAME, value: "rabbit@$(POD).peers.$(NAMESPACE).svc.cluster.local"}
          ports:
            - {name: amqp, containerPort: 5672}
            - {name: management, containerPort: 15672}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 1Gi}
          securityContext:
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          readinessProbe: {tcpSocket: {port: amqp}, periodSeconds: 5}
          lifecycle:
            preStop: {exec: {command: [rabbitmqctl, stop_app]}}
          volumeMounts:
            - {name: home, mountPath: /var/lib/rabbitmq}
            - {name: data, mountPath: /var/lib/rabbitmq/mnesia, subPath: mnesia}
            - {name: data, mountPath: /var/log/rabbitmq, subPath: logs}
            - {name: config, mountPath: /etc/rabbitmq}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: secret, secret: {secretName: rabbitmq, defaultMode: 0440}}
        - {name: config, configMap: {name: rabbitmq}}
        - {name: home, emptyDir: {}}
        - {name: tmp, emptyDir: {medium: Memory}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
