//! `kelson status --by`: aggregates health by group. A group has the health of its worst object.

use std::collections::BTreeMap;

use kelson_model::object::Health;
use kelson_model::report::ObjectStatus;
use kelson_model::view::List;
use serde::Serialize;

use super::status::health_tint;
use crate::output::{Cell, Palette, Table};

/// What objects are grouped by.
#[derive(Debug, Clone)]
pub(crate) enum GroupBy {
    Source,
    Namespace,
    /// An object counts in its manifest's directory and in every parent directory.
    Directory,
    Label(String),
}

impl std::str::FromStr for GroupBy {
    type Err = &'static str;

    fn from_str(word: &str) -> Result<Self, Self::Err> {
        match (word, word.strip_prefix("label:")) {
            ("source", _) => Ok(Self::Source),
            ("namespace", _) => Ok(Self::Namespace),
            ("folder", _) => Ok(Self::Directory),
            (_, Some(key)) => Ok(Self::Label(key.to_owned())),
            (_, None) => Err("expected source, namespace, folder or label:KEY"),
        }
    }
}

/// The aggregate health of a group.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Group {
    /// Absent for the objects that lack the grouping key.
    name: Option<String>,
    health: Health,
    objects: u64,
    healthy: u64,
    /// The first object with the group's health, unless that is healthy.
    worst: Option<String>,
}

fn severity(health: Health) -> u8 {
    match health {
        Health::Healthy => 0,
        Health::Suspended => 1,
        Health::Progressing => 2,
        Health::Unknown => 3,
        Health::Missing => 4,
        Health::Degraded => 5,
    }
}

impl GroupBy {
    fn names(&self, object: &ObjectStatus) -> Vec<Option<String>> {
        match (self, &object.origin) {
            (Self::Source, _) => vec![object.source.clone()],
            (Self::Namespace, _) => vec![Some(object.namespace.clone())],
            (Self::Label(key), _) => vec![object.labels.get(key).cloned()],
            (Self::Directory, None) => vec![None],
            (Self::Directory, Some(origin)) => {
                let path = format!(
                    "{}:/{}",
                    object.source.as_deref().unwrap_or_default(),
                    origin.file
                );
                let directories = path
                    .match_indices('/')
                    .filter_map(|(at, _)| path.get(..=at));
                let of_repository = directories.filter(|directory| directory.contains(":/"));
                of_repository.map(|it| Some(it.to_owned())).collect()
            }
        }
    }

    /// The groups, in the order of their names.
    pub(crate) fn groups(&self, objects: &[ObjectStatus]) -> List<Group> {
        let mut groups: BTreeMap<Option<String>, Group> = BTreeMap::new();
        for object in objects {
            for name in self.names(object) {
                let group = groups.entry(name.clone()).or_insert(Group {
                    name,
                    health: Health::Healthy,
                    objects: 0,
                    healthy: 0,
                    worst: None,
                });
                group.objects += 1;
                group.healthy += u64::from(object.health == Health::Healthy);
                if severity(object.health) > severity(group.health) {
                    let ObjectStatus {
                        kind,
                        namespace,
                        name,
                        ..
                    } = object;
                    group.health = object.health;
                    group.worst = Some(format!("{kind} {namespace}/{name}"));
                }
            }
        }
        List::new("GroupList", groups.into_values().collect())
    }
}

pub(crate) fn table(groups: &List<Group>, palette: Palette) -> String {
    let mut table = Table::new(["GROUP", "HEALTH", "HEALTHY", "WORST"]);
    for group in &groups.items {
        table.push([
            Cell::optional(group.name.as_ref()),
            Cell::new(group.health.to_string(), health_tint(group.health)),
            Cell::plain(format!("{}/{}", group.healthy, group.objects)),
            Cell::optional(group.worst.as_ref()),
        ]);
    }
    table.render(palette)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn a_group_has_its_worst_health_and_a_directory_includes_its_subdirectories() {
        let objects = [
            ("web", "apps/shop/web.yaml", "Healthy", json!({"team": "a"})),
            (
                "db",
                "apps/shop/db.yaml",
                "Progressing",
                json!({"team": "a"}),
            ),
            ("blog", "apps/blog.yaml", "Degraded", json!({})),
        ];
        let objects = objects.map(|(name, file, health, labels)| {
            let object = json!({"kind": "Service", "namespace": "n", "name": name, "generation": 1,
                "source": "Source/s", "sync": "Synced", "health": health, "labels": labels,
                "origin": {"file": file, "line": 1}, "tasks": kelson_model::report::TaskCounts::default()});
            serde_json::from_value(object).unwrap()
        });
        let by = |word: &str| {
            table(
                &word.parse::<GroupBy>().unwrap().groups(&objects),
                Palette::plain(),
            )
        };
        let directories = "\
GROUP                 HEALTH       HEALTHY  WORST
Source/s:/            Degraded     1/3      Service n/blog
Source/s:/apps/       Degraded     1/3      Service n/blog
Source/s:/apps/shop/  Progressing  1/2      Service n/db
";
        assert_eq!(by("folder"), directories);
        let teams = "\
GROUP  HEALTH       HEALTHY  WORST
-      Degraded     0/1      Service n/blog
a      Progressing  1/2      Service n/db
";
        assert_eq!(by("label:team"), teams);
    }
}
