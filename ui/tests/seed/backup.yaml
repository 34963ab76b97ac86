apiVersion: kelson/v1
kind: CronJob
metadata:
  name: backup
  namespace: data
  labels: {team: data}
spec:
  schedule: "30 2 * * *"
  run: {command: echo, args: [backup complete]}
