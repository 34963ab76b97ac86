//! Generated projects mean to the importer what they mean to `docker-compose config`.
//!
//! A project and Compose's resolved form of it must convert to the same manifests, with the
//! variables and arguments that Compose prints. `KELSON_SEEDS=FIRST-LAST` selects the projects.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hasher as _};
use std::path::Path;
use std::process::Command;

use kelson_importer::{Options, convert};
use serde_json::{Value, json};

/// Alternatives for each field of a service. `@` stands for a string with variables.
const FIELDS: &str = include_str!("compose_fields.txt");
const EXPRESSIONS: &str = "plain|$A|${B}x|${C:-d}|${C-d}|${A:+set}|${B+set}|${C:-${A:-deep}}|$$A|$${B}|a b|${COMPOSE_PROJECT_NAME}|${X:-none}|${D:-{x}}|5$";
const LINES: &str = r#"%=@|%="@"|%='@'|export %=@|%=@ # note|%=a#b|%=|% = @|%: @|%|# note|%="a\nb\t\"c\" \$A \\"|%='a\nb'|%="two~lines" # note|%= # note"#;

struct Generator<'a> {
    state: DefaultHasher,
    top: &'a Path,
}

impl Generator<'_> {
    fn below(&mut self, bound: usize) -> usize {
        self.state.write_u8(0);
        self.state.finish() as usize % bound
    }

    fn pick(&mut self, alternatives: &str) -> String {
        let index = self.below(alternatives.split('|').count());
        let mut text = alternatives
            .split('|')
            .nth(index)
            .unwrap()
            .replace('~', "\n");
        while text.contains('@') {
            text = text.replacen('@', &self.pick(EXPRESSIONS), 1);
        }
        text
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.top.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn variables(&mut self) -> String {
        (0..4)
            .map(|_| self.pick(LINES).replace('%', &self.pick("A|B|C|X|Y")) + "\n")
            .collect()
    }

    fn service(&mut self, name: &str, first: &str) -> String {
        let mut text = format!(
            "  {name}:\n    image: app:{}\n    {}\n",
            self.below(9),
            self.pick(first)
        );
        for (key, values) in FIELDS.lines().filter_map(|it| it.split_once(' ')) {
            if self.below(3) == 0 {
                let tag = self.pick("|||||||||!override|!reset");
                let value = self.pick(values);
                // Compose reads a tagged null as the string "null".
                let tag = if value == "null" { "" } else { &tag };
                text += &format!("    {key} {tag} {value}\n");
            }
        }
        text
    }

    fn project(&mut self) {
        for directory in [".", "part", "lib"] {
            for file in [".env", "a.env", "b.env"] {
                let text = self.variables();
                self.write(&format!("{directory}/{file}"), &text);
            }
            self.write(&format!("{directory}/conf/app.conf"), directory);
        }
        let settings = self.pick("||COMPOSE_FILE=compose.yaml:lib/live.yaml|COMPOSE_PROFILES=tools|COMPOSE_PROJECT_NAME=chosen");
        let dotenv = self.variables() + &settings;
        self.write(".env", &dotenv);
        let main = [
            self.pick("|name: shop~"),
            self.pick("|include: [part/compose.yaml]~|include: [{path: part/compose.yaml, env_file: b.env}]~|include: [{path: [part/compose.yaml], project_directory: lib}]~"),
            "volumes: {one: , two: }\nnetworks: {front: , back: {internal: true}}\nservices:\n".to_owned(),
            self.service("main_db", "|extends: {file: lib/base.yaml, service: base}"),
            self.service("web", "|extends: main_db|depends_on: [main_db]|depends_on: {main_db: {condition: service_healthy}}"),
            self.service("tool", "|profiles: [tools]"),
        ];
        self.write("compose.yaml", &main.concat());
        for (file, name, first) in [
            ("compose.override.yaml", "web", "|depends_on: [main_db]"),
            ("lib/live.yaml", "main_db", ""),
            ("lib/base.yaml", "base", ""),
            ("part/compose.yaml", "extra", ""),
        ] {
            let text = format!("services:\n{}", self.service(name, first));
            self.write(file, &text);
        }
    }
}

/// Sorts the lists whose order means nothing.
fn sort(key: &str, value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.sort_keys();
            fields.iter_mut().for_each(|(key, it)| sort(key, it));
        }
        Value::Array(items) if key != "args" => {
            items.iter_mut().for_each(|it| sort("", it));
            items.sort_by_key(Value::to_string);
        }
        _ => {}
    }
}

fn import(path: &Path, environment: &BTreeMap<String, String>, profiles: Vec<String>) -> Value {
    let options = Options {
        paths: vec![path.into()],
        environment: environment.clone(),
        profiles,
        ..Options::default()
    };
    let conversion = convert(&options);
    assert!(!conversion.files.is_empty(), "{:?}", conversion.findings);
    let parsed = conversion.files.into_iter().map(|it| {
        let value = serde_yaml::from_slice(&it.bytes).unwrap_or_else(|_| json!(it.bytes));
        (it.path, value)
    });
    let mut all = Value::from_iter(parsed);
    sort("", &mut all);
    all
}

fn compare(path: &str, ours: &Value, theirs: &Value, differences: &mut Vec<String>) {
    if let (Value::Object(left), Value::Object(right)) = (ours, theirs) {
        for key in left
            .keys()
            .chain(right.keys().filter(|it| !left.contains_key(*it)))
        {
            compare(
                &format!("{path}/{key}"),
                &ours[key],
                &theirs[key],
                differences,
            );
        }
    } else if ours != theirs {
        differences.push(format!("{path}: {ours}, but Compose means {theirs}"));
    }
}

/// Returns the differences, or the reason why Compose rejects the project.
fn differences(top: &Path, seed: u64) -> Result<Vec<String>, String> {
    let mut generator = Generator {
        state: DefaultHasher::new(),
        top,
    };
    generator.state.write_u64(seed);
    generator.project();
    let exported = BTreeMap::from([(generator.pick("A|C|Z"), generator.pick("|exported"))]);
    let output = Command::new("docker-compose")
        .args(["config", "--format", "json"])
        .current_dir(top)
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap())
        .envs(&exported)
        .output()
        .unwrap();
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr)
            .lines()
            .last()
            .unwrap()
            .to_owned());
    }
    fs::write(top.join("resolved.json"), &output.stdout).unwrap();
    let (ours, mut found) = (import(top, &exported, Vec::new()), Vec::new());
    let theirs = import(&top.join("resolved.json"), &exported, vec!["*".to_owned()]);
    compare("", &ours, &theirs, &mut found);
    let resolved: Value = serde_json::from_slice(&output.stdout).unwrap();
    let at = |value: &Value, path: &str| value.pointer(path).cloned().unwrap_or_default();
    for (name, service) in at(&resolved, "/services").as_object().unwrap() {
        let run = at(&ours, &format!("/{}.yaml/spec/run", name.replace('_', "-")));
        for (key, value) in at(service, "/environment")
            .as_object()
            .into_iter()
            .flatten()
        {
            let value = json!(value.as_str().map(|it| it.replace("$$", "$")));
            compare(key, &at(&run, &format!("/env/{key}")), &value, &mut found);
        }
        if at(service, "/entrypoint").is_null() {
            compare(
                name,
                &at(&run, "/args"),
                &at(service, "/command"),
                &mut found,
            );
        }
    }
    Ok(found)
}

#[test]
#[ignore = "slow: cargo xtask test --suite import"]
fn slow_import_agrees_with_docker_compose() {
    let seeds = std::env::var("KELSON_SEEDS").unwrap_or_else(|_| "1-300".to_owned());
    let (first, last) = seeds.split_once('-').unwrap_or((&seeds, &seeds));
    let seeds = first.parse::<u64>().unwrap()..=last.parse().unwrap();
    let (mut failures, mut rejected) = (Vec::new(), Vec::new());
    for seed in seeds.clone() {
        let top = tempfile::tempdir().unwrap();
        match differences(&top.path().join("My_Project"), seed) {
            Ok(found) if found.is_empty() => {}
            Ok(found) => failures.push(format!(
                "seed {seed}, kept in {}:\n{}",
                top.keep().display(),
                found.join("\n")
            )),
            Err(reason) => rejected.push(reason),
        }
    }
    eprintln!(
        "Compose rejected {} projects: {rejected:#?}",
        rejected.len()
    );
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(rejected.len() * 10 <= seeds.count());
}
