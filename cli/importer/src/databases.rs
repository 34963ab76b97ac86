//! Writes `backup.dump` for the data volumes of the official database images.
//!
//! The store stays empty, so backups are off until the user names one. A `load` runs in a server
//! that the image has just initialized from its variables, and leaves the passwords of the existing
//! accounts as they are. It first waits for TCP, which the image's temporary server does not offer.

use crate::text;
use crate::workload::{Env, Task, Workload};
use crate::yaml::{Fields, Yaml, map};

const POSTGRES_DUMP: &str = "exec pg_dumpall\n";
const POSTGRES_LOAD: &str = r#"export PGDATABASE=template1 LC_ALL=C
for _ in $(seq 900); do pg_isready -qh 127.0.0.1 && break; sleep 1; done
sql() { psql -qAt -v ON_ERROR_STOP=1 "$@"; }
sql -c "select format('alter database %I is_template false allow_connections false;
  select pg_terminate_backend(pid) from pg_stat_activity where datname = %1\$L;
  drop database %1\$I;', datname)
  from pg_database where datname !~ '^template[01]$'" | sql
createdb postgres
roles=$(sql -c "select format('/^CREATE ROLE %I;/d; /^ALTER ROLE %1\$I /s/ PASSWORD [^ ;]*//',
  rolname) from pg_roles")
sed -e '/^.connect /,$b' -e "$roles" | sql -o /dev/null
"#;

const MYSQL_DUMP: &str = r#"set -f; IFS='
'
names=$(CLIENT -u"$user" -Nre "select schema_name from information_schema.schemata
  where schema_name not in ('information_schema', 'mysql', 'performance_schema', 'sys')
  and schema_name not like '#%'")
exec DUMPER -u"$user" --single-transaction --routines --events --hex-blob \
  --add-drop-database --no-tablespaces --max-allowed-packet=1G --databases $names
"#;
const MYSQL_LOAD: &str = r#"for _ in $(seq 900); do ADMIN -sh 127.0.0.1 ping && break; sleep 1; done >/dev/null 2>&1
exec CLIENT -u"$user" --max-allowed-packet=1G
"#;

const MONGO_DUMP: &str = "mongodump --archive";
/// The temporary server listens on 127.0.0.1 only.
const MONGO_WAIT: &str =
    "for _ in $(seq 900); do (: </dev/tcp/127.0.0.2/27017) 2>/dev/null && break; sleep 1; done\n";
const MONGO_LOAD: &str =
    "mongorestore --archive --drop --stopOnError --nsExclude='admin.*' --nsExclude='config.*'";

#[derive(Clone, Copy)]
enum Engine {
    Postgres,
    Mysql,
    Mariadb,
    Mongo,
}

impl Engine {
    fn of(task: &Task) -> Option<Self> {
        let reference = task.image.as_ref()?.split('@').next()?;
        match reference.rsplit('/').next()?.split(':').next()? {
            "postgres" | "postgis" | "pgvector" => Some(Self::Postgres),
            "mysql" => Some(Self::Mysql),
            "mariadb" => Some(Self::Mariadb),
            "mongo" => Some(Self::Mongo),
            _ => None,
        }
    }

    fn directory(self, task: &Task) -> Option<String> {
        Some(match (self, task.variable("PGDATA")) {
            (Self::Postgres, Some(Env::Template(path))) => text::constant(path)?,
            (Self::Postgres, Some(Env::Secret(_))) => return None,
            (Self::Postgres, None) => "/var/lib/postgresql/data".to_owned(),
            (Self::Mysql | Self::Mariadb, _) => "/var/lib/mysql".to_owned(),
            (Self::Mongo, _) => "/data/db".to_owned(),
        })
    }

    /// The shell, the scripts that dump and load, and the dump's name.
    fn commands(self, task: &Task) -> (&'static str, [String; 2], &'static str) {
        match self {
            Self::Postgres => ("sh", postgres(task), "all.sql"),
            Self::Mysql => {
                let programs = ["mysql", "mysqldump --set-gtid-purged=OFF", "mysqladmin"];
                ("sh", mysql(task, &["MYSQL"], programs), "all.sql")
            }
            Self::Mariadb => {
                let programs = ["mariadb", "mariadb-dump", "mariadb-admin"];
                (
                    "sh",
                    mysql(task, &["MARIADB", "MYSQL"], programs),
                    "all.sql",
                )
            }
            Self::Mongo => ("bash", mongo(task), "all.archive"),
        }
    }
}

/// The shell expression for a variable that the task sets, directly or as `NAME_FILE`.
fn setting(task: &Task, name: &str) -> Option<String> {
    match task.variable(&format!("{name}_FILE")) {
        Some(_) => Some(format!("$(cat \"${name}_FILE\")")),
        None => task.variable(name).map(|_| format!("${name}")),
    }
}

fn postgres(task: &Task) -> [String; 2] {
    let user = setting(task, "POSTGRES_USER").filter(|it| it.starts_with("$("));
    let user = user.unwrap_or("${POSTGRES_USER:-postgres}".to_owned());
    let password = setting(task, "POSTGRES_PASSWORD").map(|it| format!(" PGPASSWORD=\"{it}\""));
    let login = format!("export PGUSER=\"{user}\"{}\n", password.unwrap_or_default());
    [POSTGRES_DUMP, POSTGRES_LOAD].map(|it| format!("{login}{it}"))
}

fn mysql(task: &Task, prefixes: &[&str], [client, dumper, admin]: [&str; 3]) -> [String; 2] {
    let find = |name: &str| {
        let mut names = prefixes.iter().map(|it| format!("{it}_{name}"));
        names.find_map(|it| setting(task, &it))
    };
    // Nobody knows a random or hashed root password, but the user has all rights to its database.
    let is_root_unknown = find("RANDOM_ROOT_PASSWORD").or(find("ROOT_PASSWORD_HASH"));
    let (user, password) = match is_root_unknown.and(find("USER")) {
        Some(user) => (user, find("PASSWORD")),
        None => ("root".to_owned(), find("ROOT_PASSWORD")),
    };
    let password = password.map(|it| format!("; export MYSQL_PWD=\"{it}\""));
    let login = format!("user=\"{user}\"{}\n", password.unwrap_or_default());
    [MYSQL_DUMP, MYSQL_LOAD].map(|script| {
        let script = script.replace("CLIENT", client).replace("DUMPER", dumper);
        format!("{login}{}", script.replace("ADMIN", admin))
    })
}

fn mongo(task: &Task) -> [String; 2] {
    let [user, password] =
        ["USERNAME", "PASSWORD"].map(|it| setting(task, &format!("MONGO_INITDB_ROOT_{it}")));
    // Other processes could read the password in an argument.
    let login = user.zip(password).map(|(user, password)| {
        format!(
            " \\\n  --username=\"{user}\" --authenticationDatabase=admin \\\n  --config=<(printf 'password: |2-\\n  %s\\n' \"{password}\")"
        )
    });
    let login = login.unwrap_or_default();
    [
        format!("exec {MONGO_DUMP}{login}\n"),
        format!("{MONGO_WAIT}exec {MONGO_LOAD}{login}\n"),
    ]
}

/// The volume that has a database's files, and the `backup` for it.
pub(crate) struct DatabaseBackup {
    /// The field of a mount that names it: `volume` or `sharedVolume`.
    field: &'static str,
    name: Yaml,
    backup: Yaml,
}

impl DatabaseBackup {
    /// `None` unless the workload is one server of a known image, with a volume that has nothing
    /// but its data. `all` are the imported workloads.
    pub(crate) fn of(workload: &Workload, all: &[Workload]) -> Option<Self> {
        let task = &workload.main;
        // Several instances may be replicas, which accept no load.
        let is_server = workload.kind == "Service" && workload.instances.is_none_or(|it| it <= 1);
        let engine = Engine::of(task).filter(|_| is_server)?;
        let mount = data_mount(task, &engine.directory(task)?)?;
        let field = ["volume", "sharedVolume"]
            .into_iter()
            .find(|it| mount.field(it) != Yaml::Null)?;
        let name = mount.field(field);
        let can_mount = |it: &&Workload| {
            it.namespace == workload.namespace && (field != "volume" || it.name == workload.name)
        };
        let mut is_shared = false;
        for user in all.iter().filter(can_mount) {
            let tasks = user.sidecars.iter().chain(&user.init).chain([&user.main]);
            for other in tasks
                .flat_map(|it| &it.mounts)
                .filter(|it| it.field(field) == name)
            {
                // A dump would leave the volume's other directories out.
                let part = mount.field("subPath");
                if part != Yaml::Null && other.field("subPath") != part {
                    return None;
                }
                is_shared |= user.name != workload.name;
            }
        }
        let (shell, [dump, load], file) = engine.commands(task);
        let command = |script: &str| map! {"command" => shell, "args" => vec!["-ec", script]};
        let mut dump = command(&dump);
        dump.extend(&map! {"file" => file, "load" => command(&load)});
        let runner = is_shared.then(|| format!("{}/{}", workload.kind, workload.name));
        Some(Self {
            field,
            name,
            backup: map! {"store" => "", "workload" => runner, "dump" => dump},
        })
    }

    /// The `backup` of the volume that mounts name in `field`.
    pub(crate) fn for_volume(&self, field: &str, name: &str) -> Option<Yaml> {
        (self.field == field && self.name == name).then(|| self.backup.clone())
    }
}

/// The innermost mount that contains a directory, or else the volume for the image's own.
fn data_mount(task: &Task, directory: &str) -> Option<Yaml> {
    let volumes = task.volumes.iter();
    let own = volumes.map(|it| map! {"volume" => &it.name, "path" => &it.path});
    let containing = task.mounts.iter().cloned().chain(own).filter_map(|mount| {
        let Yaml::String(path) = mount.field("path") else {
            return None;
        };
        let rest = directory.strip_prefix(path.trim_end_matches('/'))?;
        let contains = !path.is_empty() && (rest.is_empty() || rest.starts_with('/'));
        contains.then_some((path.len(), mount))
    });
    containing.max_by_key(|it| it.0).map(|it| it.1).or_else(|| {
        let mut volumes = task.volumes.iter();
        let implicit = volumes.find(|it| it.fields.field("imageVolumes") != Yaml::Null)?;
        // Images of other publishers have the same names, but keep their data elsewhere.
        let image = task.image.as_ref()?.trim_start_matches("docker.io/");
        let is_official = !image.trim_start_matches("library/").contains('/');
        is_official.then(|| map! {"volume" => &implicit.name})
    })
}
