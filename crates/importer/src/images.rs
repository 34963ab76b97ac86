//! What is known about common images without pulling them.

use crate::text::{MI, base_name};

/// A repository's last name, its usual ports, and a memory limit in MiB that lets it start.
const KNOWN: &[(&str, &[u16], u64)] = &[
    ("adminer", &[8080], 512),
    ("caddy", &[80], 512),
    ("cassandra", &[9042, 7000], 4096),
    ("clickhouse-server", &[8123, 9000], 2048),
    ("consul", &[8500], 512),
    ("couchdb", &[5984], 1024),
    ("cp-kafka", &[9092], 2048),
    ("cp-zookeeper", &[2181], 1024),
    ("elasticsearch", &[9200], 2048),
    ("etcd", &[2379], 512),
    ("grafana", &[3000], 512),
    ("httpd", &[80], 512),
    ("influxdb", &[8086], 1024),
    ("kafka", &[9092], 2048),
    ("keycloak", &[8080], 2048),
    ("kibana", &[5601], 2048),
    ("logstash", &[5044], 2048),
    ("mailhog", &[1025, 8025], 512),
    ("mariadb", &[3306], 1024),
    ("memcached", &[11211], 512),
    ("minio", &[9000], 1024),
    ("mongo", &[27017], 1024),
    ("mongodb", &[27017], 1024),
    ("mysql", &[3306], 1024),
    ("nats", &[4222], 512),
    ("neo4j", &[7474, 7687], 2048),
    ("nginx", &[80], 512),
    ("opensearch", &[9200], 2048),
    ("pgvector", &[5432], 1024),
    ("postgis", &[5432], 1024),
    ("postgres", &[5432], 1024),
    ("postgresql", &[5432], 1024),
    ("prometheus", &[9090], 1024),
    ("rabbitmq", &[5672], 1024),
    ("redis", &[6379], 512),
    ("azure-sql-edge", &[1433], 2048),
    ("mssql/server", &[1433], 2048),
    ("valkey", &[6379], 512),
    ("zookeeper", &[2181], 1024),
];

fn repository(image: &str) -> &str {
    if image.contains("mssql/server") {
        return "mssql/server";
    }
    let name = base_name(image.split('@').next().unwrap_or(image));
    name.split(':').next().unwrap_or(name)
}

pub(crate) fn ports(image: &str) -> &'static [u16] {
    KNOWN
        .iter()
        .find(|it| it.0 == repository(image))
        .map_or(&[], |it| it.1)
}

pub(crate) fn memory(image: &str) -> u64 {
    KNOWN
        .iter()
        .find(|it| it.0 == repository(image))
        .map_or(512, |it| it.2)
        * MI
}

/// The ENTRYPOINT of an official image.
pub(crate) fn entrypoint(image: &str) -> Option<&'static str> {
    let image = image
        .trim_start_matches("docker.io/")
        .trim_start_matches("library/");
    let official = ["mariadb", "mongo", "mysql", "postgres", "rabbitmq", "redis"];
    (!image.contains('/') && official.contains(&repository(image)))
        .then_some("docker-entrypoint.sh")
}

/// The default port of a URL scheme.
pub(crate) fn scheme_port(scheme: &str) -> Option<u16> {
    match scheme.split('+').next()? {
        "http" | "ws" => Some(80),
        "https" | "wss" => Some(443),
        "amqp" => Some(5672),
        other => ports(other).first().copied(),
    }
}
