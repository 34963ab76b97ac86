services:
  api:
    environment: [LEVEL=debug]
    deploy: {replicas: 2, resources: {limits: {memory: 256M}}}
