apiVersion: apps/v1
kind: Deployment
metadata: {name: web-v2}
spec:
  replicas: 2
  template:
    metadata: {labels: {app: web}}
    spec:
      initContainers: [{name: seed, image: seed:1, volumeMounts: [{name: work, mountPath: /work}]}]
      containers:
        - name: web
          image: web:2
          args: ["--db=$(DB)", "--price=$5"]
          env:
            - {name: DB, value: "db-0.db.default.svc.cluster.local:5432"}
            - {name: LOGIN, valueFrom: {secretKeyRef: {name: login, key: value}}}
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          readinessProbe: {httpGet: {port: 8080, path: /ready}}
          resources: {limits: {cpu: 500m, memory: 1Gi}}
          volumeMounts: [{name: work, mountPath: /work}, {name: conf, mountPath: /etc/web}]
        - {name: logs, image: logs:1, volumeMounts: [{name: work, mountPath: /logs}]}
      volumes: [{name: work, emptyDir: {}}, {name: conf, configMap: {name: conf}}]
      tolerations: [{operator: Exists}]
---
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
  - {apiVersion: v1, kind: Service, metadata: {name: db}, spec: {selector: {app: db}, ports: [{port: 5432}]}}
  - {apiVersion: v1, kind: Secret, metadata: {name: login}, data: {value: aHVudGVyMg==}}
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: conf}, data: {web.yaml: "level: info\n"}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  rules: [{host: shop.example, http: {paths: [{path: /, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: db, image: postgres, volumeMounts: [{name: data, mountPath: /data}]}]}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {resources: {requests: {storage: 5Gi}}}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: "0 3 * * *"
  jobTemplate: {spec: {template: {spec: {containers: [{name: report, image: report:1}]}}}}
