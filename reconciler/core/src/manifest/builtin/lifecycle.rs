//! Validates the ordering, hooks, renames and ignored fields in `metadata.lifecycle`.

use std::collections::BTreeMap;

use kelson_model::code::Code;
use kelson_model::declared::RESERVED_KINDS;
use kelson_model::lifecycle::Dependency;
use kelson_model::source::{Fault, Related};

use crate::manifest::loading::commit::{LoadedCommit, LoadedObject, diagnostic_at};
use crate::order::{Rank, WavePhase, depths};

/// The only kind that can be a hook.
const JOB: &str = "Job";
/// Maximum number of errors per file, because locating each one scans the whole file.
const MAX_ERRORS_PER_FILE: usize = 20;
/// Maximum number of other objects that a cycle error lists.
const MAX_LISTED_IN_CYCLE: usize = 8;

/// Rejects dependency cycles, hooks that are not Jobs, invalid `movedFrom` values, and `ignore`
/// paths that are not fields of the specification.
pub fn check_release(mut loaded: LoadedCommit) -> LoadedCommit {
    let mut faults = ErrorsByFile::default();
    for object in loaded.objects.iter() {
        check_hook(object, &mut faults);
        check_ignore(object, &mut faults);
        check_move(object, &loaded, &mut faults);
        check_ranks(object, &loaded, &mut faults);
    }
    check_cycles(&loaded, &mut faults);
    let faults = faults.0.into_values().flatten().collect();
    loaded.reject(faults);
    loaded
}

/// Validation errors grouped by file.
#[derive(Default)]
struct ErrorsByFile<'a>(BTreeMap<&'a str, Vec<Fault>>);

impl<'a> ErrorsByFile<'a> {
    fn add(&mut self, object: &'a LoadedObject, fault: impl FnOnce() -> Fault) {
        let known = self.0.entry(&object.desired.origin.file).or_default();
        if known.len() < MAX_ERRORS_PER_FILE {
            known.push(fault());
        }
    }

    fn bad_value(&mut self, object: &'a LoadedObject, field: &str, message: String, hint: &str) {
        let pointer = format!("/metadata/lifecycle/{field}");
        self.add(object, || {
            diagnostic_at(object, &pointer, Code::BadValue, message, hint.to_owned())
        });
    }
}

fn check_hook<'a>(object: &'a LoadedObject, faults: &mut ErrorsByFile<'a>) {
    let (key, lifecycle) = (&object.desired.key, &object.desired.lifecycle);
    if lifecycle.hook.is_none() {
        return;
    }
    if key.kind != JOB {
        let message = format!("{key} cannot be a hook: only a {JOB} can");
        let hint = "remove `hook`; use `wave` and `dependsOn` to order objects of any kind";
        faults.bad_value(object, "hook", message, hint);
    } else if !lifecycle.ignore.is_empty() {
        let message = format!("{key} is a hook, and hooks do not support `ignore`");
        faults.bad_value(object, "ignore", message, "remove `ignore`");
    }
}

fn check_move<'a>(object: &'a LoadedObject, loaded: &LoadedCommit, faults: &mut ErrorsByFile<'a>) {
    let key = &object.desired.key;
    let Some(former) = object.desired.lifecycle.previous_key(key) else {
        return;
    };
    if RESERVED_KINDS.contains(&&*key.kind) {
        let message = format!("{key} cannot be moved: it is not a workload");
        faults.bad_value(object, "movedFrom", message, "remove `movedFrom`");
    } else if loaded.wants(&former) {
        let message = format!("{key} has `movedFrom` {former}, which is still declared");
        let hint = "remove the old manifest, or remove `movedFrom` to keep both";
        faults.bad_value(object, "movedFrom", message, hint);
    }
}

fn check_ignore<'a>(object: &'a LoadedObject, faults: &mut ErrorsByFile<'a>) {
    let desired = &object.desired;
    for (index, ignored) in desired.lifecycle.ignore.iter().enumerate() {
        let path = &ignored.path;
        let (message, hint) = match path.strip_prefix("/spec").filter(|it| it.starts_with('/')) {
            Some(pointer) if desired.spec.pointer(pointer).is_some() => continue,
            Some(_) => (
                format!("{} has no field {path}", desired.key),
                "add the field to the manifest with its initial value",
            ),
            None => (
                format!("{path} is not a field of the spec"),
                "write a JSON pointer that begins with /spec/, such as /spec/instances",
            ),
        };
        faults.bad_value(object, &format!("ignore/{index}/path"), message, hint);
    }
}

/// Rejects dependencies on a later rank, which would deadlock.
fn check_ranks<'a>(object: &'a LoadedObject, loaded: &LoadedCommit, faults: &mut ErrorsByFile<'a>) {
    let (key, lifecycle) = (&object.desired.key, &object.desired.lifecycle);
    let own = Rank::from_lifecycle(lifecycle);
    for (index, dependency) in lifecycle.depends_on.iter().enumerate() {
        let Some(other) = loaded.object(&dependency.key(key)) else {
            continue;
        };
        let (name, rank) = (
            &other.desired.key,
            Rank::from_lifecycle(&other.desired.lifecycle),
        );
        let (field, hint) = match (rank, own) {
            _ if rank <= own => continue,
            (Rank::Wave(..), Rank::Wave(wave, WavePhase::Hooks)) => {
                ("wave", format!("give {name} a wave below {wave}"))
            }
            (Rank::Wave(..), _) | (Rank::After(_), Rank::After(_)) => (
                "wave",
                format!("give {key} a later wave, or {name} an earlier one"),
            ),
            (Rank::After(_) | Rank::OnFailure, _) => ("hook", "take it out".to_owned()),
        };
        faults.add(object, || {
            let message = format!("{key} ({own}) depends on {name} ({rank}), which comes after it");
            let mut fault = diagnostic_at(
                object,
                &dependency_pointer(index),
                Code::Cycle,
                message,
                hint,
            );
            let pointer = format!("/metadata/lifecycle/{field}");
            let place = related(other, &pointer, format!("{name}: {rank}"));
            fault.related.push(place);
            fault
        });
    }
}

/// An object and the index of the `dependsOn` entry that continues a cycle.
type Link<'a> = (&'a LoadedObject, usize);

fn check_cycles<'a>(loaded: &'a LoadedCommit, faults: &mut ErrorsByFile<'a>) {
    // Sorted by key. An object without dependencies cannot be in a cycle.
    let objects = loaded.objects.iter().map(AsRef::as_ref);
    let objects = objects.filter(|it: &&LoadedObject| !it.desired.lifecycle.depends_on.is_empty());
    let objects: Vec<&LoadedObject> = objects.collect();
    let targets = |object: &LoadedObject| -> Vec<Option<usize>> {
        let find = |dependency: &Dependency| {
            let key = dependency.key(&object.desired.key);
            objects.binary_search_by(|it| it.desired.key.cmp(&key)).ok()
        };
        let named = object.desired.lifecycle.depends_on.iter();
        named.map(find).collect()
    };
    let edges = objects.iter().map(|it| targets(it).into_iter().flatten());
    let depths = depths(&edges.map(Iterator::collect).collect::<Vec<_>>());
    // Each of these nodes reaches a cycle through another such node.
    let reaches_cycle = |at: &usize| depths.get(*at) == Some(&None);
    let mut successors: BTreeMap<usize, (Link<'a>, usize)> = BTreeMap::new();
    for (at, object) in objects
        .iter()
        .enumerate()
        .filter(|(at, _)| reaches_cycle(at))
    {
        let mut targets = targets(object).into_iter().enumerate();
        let first = targets.find_map(|(index, to)| Some((index, to.filter(reaches_cycle)?)));
        successors.extend(first.map(|(index, to)| (at, ((*object, index), to))));
    }
    while let Some(mut at) = successors.keys().next().copied() {
        let mut path: Vec<(usize, Link<'a>)> = Vec::new();
        while let Some((link, to)) = successors.remove(&at) {
            path.push((at, link));
            at = to;
        }
        // The path either closes a cycle or joins a path that was already walked.
        let cycle = path.into_iter().skip_while(|(visited, _)| *visited != at);
        report_cycle(&cycle.map(|(_, link)| link).collect::<Vec<_>>(), faults);
    }
}

fn report_cycle<'a>(cycle: &[Link<'a>], faults: &mut ErrorsByFile<'a>) {
    for (at, (object, index)) in cycle.iter().enumerate() {
        faults.add(object, || {
            let (before, from) = cycle.split_at(at);
            let others = from.iter().skip(1).chain(before).take(MAX_LISTED_IN_CYCLE);
            let mut names: Vec<String> = Vec::new();
            let mut places = Vec::new();
            for (other, index) in others {
                let name = &other.desired.key;
                names.push(name.to_string());
                places.push(related(
                    other,
                    &dependency_pointer(*index),
                    format!("{name} waits here"),
                ));
            }
            let more = cycle.len() - 1 - names.len();
            names.extend((more > 0).then(|| format!("{more} more")));
            let key = &object.desired.key;
            let message = match names.is_empty() {
                true => format!("{key} depends on itself"),
                false => format!("{key} depends on itself through {}", names.join(", ")),
            };
            let hint = "remove one `dependsOn` from the cycle".to_owned();
            let mut fault = diagnostic_at(
                object,
                &dependency_pointer(*index),
                Code::Cycle,
                message,
                hint,
            );
            fault.related.extend(places);
            fault
        });
    }
}

fn dependency_pointer(index: usize) -> String {
    format!("/metadata/lifecycle/dependsOn/{index}")
}

fn related(object: &LoadedObject, pointer: &str, message: String) -> Related {
    let place = object.origin_of(pointer);
    Related {
        file: place.file,
        line: place.line,
        column: place.column.unwrap_or(1),
        message,
    }
}
