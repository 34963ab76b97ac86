//! The commands that back up and restore the databases of well-known images.

use crate::{assert_shows, from_stdin};

fn compose(service: &str, others: &str) -> kelson_importer::Conversion {
    from_stdin(format!(
        "{{services: {{db: {{{service}}}, {others}}}, volumes: {{data: {{}}}}}}"
    ))
}

#[test]
fn each_image_gets_its_own_clients_and_credentials() {
    let cases: [(&str, &[&str]); 5] = [
        (
            "image: 'postgres:18', environment: [POSTGRES_PASSWORD_FILE=/p], volumes: ['data:/var/lib/postgresql']",
            &[
                "exec pg_dumpall",
                r#"PGPASSWORD="$(cat "$POSTGRES_PASSWORD_FILE")""#,
            ],
        ),
        (
            "image: 'postgres', environment: [PGDATA=/pg/data], volumes: ['data:/pg']",
            &["exec pg_dumpall"],
        ),
        (
            "image: 'mysql:8.4', environment: [MYSQL_RANDOM_ROOT_PASSWORD=1, MYSQL_USER=a, MYSQL_PASSWORD=b], volumes: ['data:/var/lib/mysql']",
            &[
                "exec mysqldump",
                r#"user="$MYSQL_USER"; export MYSQL_PWD="$MYSQL_PASSWORD""#,
            ],
        ),
        (
            "image: 'r.example:5000/mariadb:11', environment: [MYSQL_ROOT_PASSWORD=b], volumes: ['data:/var/lib/mysql']",
            &[
                "exec mariadb-dump",
                r#"user="root"; export MYSQL_PWD="$MYSQL_ROOT_PASSWORD""#,
            ],
        ),
        (
            "image: mongo, environment: [MONGO_INITDB_ROOT_USERNAME=a, MONGO_INITDB_ROOT_PASSWORD=b], volumes: ['data:/data/db']",
            &[
                "exec mongorestore",
                r#"--username="$MONGO_INITDB_ROOT_USERNAME""#,
            ],
        ),
    ];
    for (service, expected) in cases {
        let conversion = compose(service, "");
        assert_shows(&conversion, expected, &["workload:"]);
        let mut files = conversion.files.iter();
        let volume = files.find(|it| it.path == "data.volume.yaml").unwrap();
        let text = String::from_utf8_lossy(&volume.bytes);
        assert!(
            text.contains("store: \"\"") && text.contains("load:"),
            "{text}"
        );
    }
}

#[test]
fn only_a_volume_with_nothing_but_the_database_is_dumped() {
    for service in [
        "image: bitnami/mysql, volumes: ['data:/bitnami/mysql']",
        "image: mysql, tmpfs: [/var/lib/mysql], volumes: ['data:/var/lib/mysql-files']",
        "image: other, volumes: ['data:/var/lib/mysql']",
    ] {
        assert_shows(&compose(service, ""), &["== db.yaml"], &["backup"]);
    }
    let part = |name: &str, path: &str| {
        format!(
            "volumes: [{{type: volume, source: data, target: {path}, volume: {{subpath: {name}}}}}]"
        )
    };
    let divided = compose(
        &format!("image: mysql, {}", part("db", "/var/lib/mysql")),
        &format!("web: {{image: x, {}}}", part("site", "/srv")),
    );
    assert_shows(&divided, &["subPath: db"], &["backup"]);
    let watched = compose(
        "image: mysql, volumes: ['data:/var/lib/mysql']",
        "usage: {image: x, volumes: ['data:/data:ro']}",
    );
    assert_shows(&watched, &["workload: Service/db"], &[]);
    assert_shows(
        &compose("image: mysql", ""),
        &["imageVolumes: true", "mysqldump"],
        &[],
    );
}

#[test]
fn a_claim_template_is_dumped_unless_it_has_replicas() {
    let set = |replicas: u32| {
        from_stdin(format!(
            "{{apiVersion: apps/v1, kind: StatefulSet, metadata: {{name: db}}, spec: {{replicas: {replicas},
              template: {{spec: {{containers: [{{name: db, image: postgres,
                volumeMounts: [{{name: data, mountPath: /var/lib/postgresql/data, subPath: pg}}]}}]}}}},
              volumeClaimTemplates: [{{metadata: {{name: data}}}}]}}}}"
        ))
    };
    assert_shows(&set(1), &["pg_dumpall", "load:"], &[]);
    assert_shows(&set(2), &["instances: 2"], &["backup"]);
}
