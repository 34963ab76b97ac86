//! The PostgreSQL and Valkey packages in their production profiles, behind the web containers.

use std::path::Path;

use anyhow::{Context as _, Result};
use kelson_testkit::bounds::{self, Bound};
use kelson_testkit::containers::ImageBuilder;

use crate::client;
use crate::cluster::{Cluster, items};

/// The variables of the web containers.
pub(crate) const SECRETS: &str =
    "SQL_URL: {secretRef: sql-app-url}, KV_PASSWORD: {secretRef: kv-password}";

/// A POST stores an ID, without retries, and a GET lists all of them.
const SCRIPT: &str = r#"#!/bin/sh
sql() { timeout -s KILL 4 PSQL -XAtq "$SQL_URL" "$@"; }
put_sql() { sql -c "insert into writes values ($1)"; }
list_sql() { sql -c 'create table if not exists writes (id bigint)' -c 'table writes'; }
kv() {
    answer=$(printf 'AUTH %s\r\n%s\r\nQUIT\r\n' "$KV_PASSWORD" "$1" |
        timeout -s KILL 4 OPENSSL s_client -quiet -no-CAfile -no-CApath -no-CAstore \
            -connect primary.kv.default.kelson-task.internal:6379 2>/dev/null)
    echo "$answer"
    case $answer in "+OK"??"$2"*) ;; *) return 1 ;; esac
}
put_kv() { kv "RPUSH writes $1" :; }
list_kv() { kv 'LRANGE writes 0 -1' '*'; }
if [ "$REQUEST_METHOD" = GET ]; then
    reply=$("list_${0##*/}" 2>&1)
else
    read -r id && reply=$("put_${0##*/}" "$id" 2>&1) && reply=stored
fi && printf 'Status: 200 OK\r\nContent-Length: %s\r\n\r\n%s' ${#reply} "$reply" ||
    printf 'Status: 500 Failed\r\n\r\n%s: %s' "$KELSON_HOST_ADDRESS" "$reply"
"#;

pub(crate) struct Database {
    pub(crate) package: &'static str,
    /// The name of its instance and of its script.
    pub(crate) name: &'static str,
    /// Matches the command line of a process of its server.
    pub(crate) process: &'static str,
    pub(crate) failover: Bound,
    /// How long before a failure an acknowledged write can be lost.
    pub(crate) loss: Option<Bound>,
    /// Only sizes and zones differ from the profile.
    sizes: &'static str,
}

pub(crate) const DATABASES: &[Database] = &[
    Database {
        package: "postgresql",
        name: "sql",
        process: "^[^ ]*python3 cluster/server.py",
        failover: bounds::POSTGRESQL_FAILOVER,
        loss: None,
        sizes: "cpus=0.25 memory=512Mi disk=512Mi etcd.disk=256Mi",
    },
    Database {
        package: "valkey",
        name: "kv",
        process: "^valkey-server [0-9.:]* *$",
        failover: bounds::VALKEY_FAILOVER,
        loss: Some(bounds::VALKEY_LOSS),
        sizes: "cpus=0.25 disk=64Mi spreadBy=zone",
    },
];

pub(crate) fn add_clients(image: ImageBuilder, psql: &Path) -> Result<ImageBuilder> {
    // They find their libraries relative to their own paths.
    let openssl = psql.with_file_name("openssl");
    let [psql, openssl] = [psql, openssl.as_path()].map(|it| it.to_str().unwrap());
    let script = SCRIPT.replace("PSQL", psql).replace("OPENSSL", openssl);
    let image = image.program(psql, psql)?.program(openssl, openssl)?;
    DATABASES.iter().try_fold(image, |image, it| {
        image.file(&format!("/www/cgi-bin/{}", it.name), &script, 0o755)
    })
}

impl Database {
    pub(crate) fn install(&self, cluster: &Cluster) -> Result<()> {
        let mut install = vec!["package", "install", self.package, "--name", self.name];
        install.extend(["--profile", "production", "--no-commit"]);
        let options = self.sizes.split(' ').chain(["backupStore=offsite"]);
        install.extend(options.flat_map(|it| ["--set", it]));
        cluster.cli.ok(&install)?;
        cluster.repo.commit(self.package).map(drop)
    }

    /// The members that run, with their hosts.
    pub(crate) fn members(&self, cluster: &Cluster) -> Result<Vec<(usize, serde_json::Value)>> {
        let name = serde_json::json!({"name": self.name}).to_string();
        let members = cluster
            .cli
            .json(&["framework", "query", "stateful", "members", &name])?;
        let placed = items(&members["items"]).iter().filter_map(|member| {
            let endpoints = member["endpoints"].to_string();
            let host = cluster
                .hosts
                .iter()
                .position(|it| endpoints.contains(&it.address))?;
            Some((host, member.clone()))
        });
        Ok(placed.collect())
    }

    /// The host of its primary.
    pub(crate) fn primary(&self, cluster: &Cluster) -> Result<usize> {
        let members = self.members(cluster)?;
        let primary = members.iter().find(|it| it.1["role"] == "primary");
        Ok(primary.with_context(|| format!("{members:?}"))?.0)
    }

    pub(crate) fn stored(&self, cluster: &Cluster) -> Result<Vec<u64>> {
        let list = client::read(cluster.ingresses()[0], self.name)?;
        Ok(list.lines().filter_map(|it| it.parse().ok()).collect())
    }
}
