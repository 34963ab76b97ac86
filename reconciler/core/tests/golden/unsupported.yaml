base: &base {command: web}
spec:
  run:
    <<: [*base, base]
  instances: !!int "3"
