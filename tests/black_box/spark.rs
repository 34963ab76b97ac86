//! `examples/spark-mini` with real workers, one of which fails with its node.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use kelson_testkit::processes::{Signal, belonging_to, signal};
use kelson_testkit::{Look, Members, TestRepo, programs, status, wait_for};
use serde_json::{Value, json};

use crate::cluster::{DEADLINE, text};
use crate::documents::has_program;

const PROJECT: &str = "examples/spark-mini";
/// A driver and three workers, each on its own node.
const MACHINES: usize = 4;
const MANIFEST: &str = "\
apiVersion: kelson/v1
kind: Spark
metadata: {name: all}
spec:
  workers: 3
  ports: [{name: blocks}]
  resources: {cpus: 1}
  run:
    command: python3
    args: [all.py, FOLDER]
    files:
      - {path: all.py, source: all.py}
      - {path: kmeans.py, source: programs/kmeans.py}
      - {path: wordcount.py, source: programs/wordcount.py}
      - {path: spark.py, source: worker/spark.py}
      - {path: wire.py, source: worker/wire.py}
";

/// Numbers below `limit` that look like chance.
fn numbers(limit: u64) -> impl Iterator<Item = u64> {
    (1..).map(move |n: u64| (n * n).wrapping_mul(0x9e37_79b9_7f4a_7c15).swap_bytes() % limit)
}

/// Writes text and tags. Returns the counts of words, and the odd ones joined with their tags.
fn words(folder: &Path) -> (Value, Value) {
    let words: Vec<String> = numbers(300)
        .take(20_000)
        .map(|n| format!("wörd{n}"))
        .collect();
    for (file, words) in words.chunks(7000).enumerate() {
        let lines: Vec<String> = words.chunks(9).map(|line| line.join(" ")).collect();
        fs::write(folder.join(format!("{file}.txt")), lines.join("\n")).unwrap();
    }
    let mut counts = BTreeMap::new();
    for word in &words {
        *counts.entry(word).or_insert(0) += 1;
    }
    // Some words have no tag, some several, and some tags no word.
    let tags = numbers(400).zip(0..200);
    let mut tags: Vec<_> = tags
        .map(|(n, tag)| (format!("wörd{n}"), format!("t{tag}")))
        .collect();
    let lines: Vec<String> = tags
        .iter()
        .map(|(word, tag)| format!("{word} {tag}"))
        .collect();
    fs::write(folder.join("tags"), lines.join("\n")).unwrap();
    tags.sort();
    let joined = tags.iter().filter_map(|(word, tag)| {
        let count = counts.get(word).filter(|count| *count % 2 == 1)?;
        Some(json!([word, [count, tag]]))
    });
    (json!(Vec::from_iter(&counts)), joined.collect())
}

/// Writes points; gives their centres after four iterations. Sums of whole numbers are exact in any
/// order.
fn centres(folder: &Path) -> [[f64; 2]; 3] {
    let point = |n: u64| [n % 100, n / 100].map(|it| f64::from(u32::try_from(it).unwrap()));
    let points: Vec<[f64; 2]> = numbers(10_000).take(3000).map(point).collect();
    let lines: Vec<String> = points.iter().map(|[x, y]| format!("{x} {y}")).collect();
    fs::write(folder.join("points"), lines.join("\n")).unwrap();
    let mut centres = [[0.0, 0.0], [50.0, 50.0], [99.0, 0.0]];
    for _ in 0..4 {
        let mut sums = [[0.0; 3]; 3];
        for [x, y] in &points {
            let far = centres.map(|[cx, cy]| (x - cx).powi(2) + (y - cy).powi(2));
            let nearest = (0..3).min_by(|a, b| far[*a].total_cmp(&far[*b])).unwrap();
            let [sx, sy, count] = sums[nearest];
            sums[nearest] = [sx + x, sy + y, count + 1.0];
        }
        centres = sums.map(|[x, y, count]| [x / count, y / count]);
    }
    centres
}

/// The processes that have reached a gate of the program, once for each partition.
fn came_to(folder: &Path, gate: &str) -> Vec<u32> {
    let log = fs::read_to_string(folder.join(gate)).unwrap_or_default();
    log.lines().map(|pid| pid.parse().unwrap()).collect()
}

/// Waits until a program has ended well.
fn completes(members: &Members, name: &str) {
    let health = wait_for("the program has ended", DEADLINE, || {
        let now = members.cli().status()?;
        let health = status::object(&now, &format!("Spark/{name}")).map(|it| text(it, "/health"));
        Ok(match health {
            Some(end @ ("Healthy" | "Degraded")) => Look::Found(end.to_owned()),
            _ => Look::NotYet(now.to_string()),
        })
    });
    let output = members.cli().run(&["logs", &format!("{name}.0")]).unwrap();
    assert_eq!(health.unwrap(), "Healthy", "{output}");
}

#[test]
fn word_count_join_and_k_means_are_correct_although_a_node_fails() {
    let component = crate::languages::certified_in_rust(PROJECT);
    if !has_program("python3") {
        kelson_testkit::skip("there is no python3 for the workers");
        return;
    }
    let (repo, folder) = (TestRepo::init().unwrap(), tempfile::tempdir().unwrap());
    let (folder, project) = (folder.path(), programs::workspace().unwrap().join(PROJECT));
    for part in ["kelson", "programs", "worker"] {
        let files = fs::read_dir(project.join(part)).unwrap().flatten();
        for file in files.filter(|file| file.path().is_file()) {
            let name = format!("{part}/{}", file.file_name().display());
            repo.write(&name, fs::read(file.path()).unwrap()).unwrap();
        }
    }
    repo.write("frameworks/spark-mini.wasm", component).unwrap();
    repo.commit("the example as it comes").unwrap();
    let mut members = Members::following(repo.path(), 1).unwrap();
    for _ in 0..MACHINES {
        members.join_agent(&["--cpus", "1"]).unwrap();
    }
    completes(&members, "wordcount");
    let output = members.cli().ok(&["logs", "wordcount.0"]).unwrap();
    assert!(output.contains(" different, in "), "{output}");

    let ((counts, joined), centres) = (words(folder), centres(folder));
    let manifest = MANIFEST.replace("FOLDER", folder.to_str().unwrap());
    repo.write("all.py", include_str!("spark_program.py"))
        .unwrap();
    repo.write("kelson/all.yaml", manifest).unwrap();
    repo.commit("all three").unwrap();
    // It has cached points and counted words, and is in the middle of a partition.
    let worker = wait_for("a worker is held", DEADLINE, || {
        Ok(match came_to(folder, "held").first() {
            Some(pid) => Look::Found(*pid),
            None => Look::NotYet(members.cli().run(&["logs", "all.0"])?.to_string()),
        })
    });
    let worker = worker.unwrap();
    let runs_it = |agent: &usize| {
        let processes = belonging_to(members.agent_dir(*agent).unwrap());
        processes.iter().any(|process| process.pid == worker)
    };
    members
        .kill_agent((0..MACHINES).find(runs_it).unwrap())
        .unwrap();
    assert!(signal(worker, Signal::KILL));
    fs::write(folder.join("killed"), "").unwrap();
    completes(&members, "all");

    let answers: Value =
        serde_json::from_slice(&fs::read(folder.join("answers")).unwrap()).unwrap();
    assert_eq!((&answers["counts"], &answers["joined"]), (&counts, &joined));
    let found: [[f64; 2]; 3] = serde_json::from_value(answers["centres"].clone()).unwrap();
    let mut pairs = found.as_flattened().iter().zip(centres.as_flattened());
    assert!(
        pairs.all(|(a, b)| (a - b).abs() < 1e-9),
        "{found:?} {centres:?}"
    );
    assert!(text(&answers, "/failure").contains("ZeroDivisionError"));
    assert_eq!(answers["tags"], 200);
    // Four iterations have read the points once, and the lost ones once more.
    let parsed = came_to(folder, "parsed");
    let lost = parsed.iter().filter(|pid| **pid == worker).count();
    assert!(lost > 0 && parsed.len() == 6 + lost, "{worker}: {parsed:?}");
}

#[test]
fn scheduler_and_worker_have_1300_lines_at_the_most() {
    let project = programs::workspace().unwrap().join(PROJECT);
    let files = ["src", "worker"].map(|part| fs::read_dir(project.join(part)).unwrap());
    let texts = files
        .into_iter()
        .flatten()
        .flat_map(|it| fs::read_to_string(it.unwrap().path()));
    let lines: usize = texts.map(|text| text.lines().count()).sum();
    assert!((1..=1300).contains(&lines), "{lines}");
}
