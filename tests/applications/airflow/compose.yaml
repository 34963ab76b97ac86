x-airflow: &airflow
  image: REGISTRY/airflow:1
  user: "${AIRFLOW_UID:-50000}:0"
  environment:
    AIRFLOW__CORE__EXECUTOR: CeleryExecutor
    AIRFLOW__CORE__LOAD_EXAMPLES: "false"
    AIRFLOW__CORE__FERNET_KEY: ""
    AIRFLOW__DATABASE__SQL_ALCHEMY_CONN: postgresql+psycopg2://flows:${DB_PASSWORD:-example}@postgres/flows
    AIRFLOW__CELERY__BROKER_URL: redis://broker/0
    AIRFLOW__CELERY__WORKER_CONCURRENCY: 2
    AIRFLOW__USAGE_DATA_COLLECTION__ENABLED: "false"
  volumes:
    - ./dags:/opt/airflow/dags
    - ./logs:/opt/airflow/logs
  restart: always
  depends_on:
    broker: {condition: service_healthy}
    migrate: {condition: service_completed_successfully}

services:
  postgres:
    image: REGISTRY/postgres:1
    shm_size: 128mb
    environment:
      POSTGRES_USER: flows
      POSTGRES_PASSWORD: ${DB_PASSWORD:-example}
      POSTGRES_DB: flows
    volumes:
      - metadata:/var/lib/postgresql/data
    healthcheck:
      test: pg_isready -U $$POSTGRES_USER
      interval: 5s
      start_period: 1m

  broker:
    image: REGISTRY/redis:1
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 5s

  migrate:
    <<: *airflow
    user: "0:0"
    restart: "no"
    entrypoint: /bin/bash
    command:
      - -ec
      - |
        airflow db migrate
        chown -R "${AIRFLOW_UID:-50000}:0" /opt/airflow/{logs,dags}
    depends_on:
      postgres: {condition: service_healthy}

  scheduler:
    <<: *airflow
    command: scheduler

  worker:
    <<: *airflow
    command: celery worker

volumes:
  metadata:
