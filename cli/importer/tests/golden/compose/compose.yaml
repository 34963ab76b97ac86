x-common: &common
  restart: always
services:
  main_db:
    <<: *common
    image: postgres:${PG_VERSION:-17}
    environment: [POSTGRES_PASSWORD=$DB_PASSWORD]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: "pg_isready -U $$USER", interval: 1m30s}
    cap_add: [SYS_NICE]
  cache:
    image: redis:7
    command: redis-server --requirepass hunter2
  migrate:
    extends: api
    command: [migrate]
    depends_on: !override
      main_db: {condition: service_healthy}
  api:
    build: api
    environment:
      DATABASE_URL: postgres://app:${DB_PASSWORD}@main_db/app
      CACHE_HOST: cache
    depends_on:
      migrate: {condition: service_completed_successfully}
  proxy:
    image: nginx
    ports: ["8080:80"]
    volumes: ["./site:/etc/nginx/conf.d:ro"]
  debug: {image: busybox, profiles: [tools]}
volumes:
  data:
