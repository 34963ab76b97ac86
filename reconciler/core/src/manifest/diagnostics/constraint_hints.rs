//! Translates Marathon and Docker Swarm placement constraints into Kelson's syntax, for hints.

use super::command_lines::scalar;

/// Translates a Marathon constraint: `[rack, UNIQUE]`, `[disk, LIKE, "ssd|nvme"]`.
pub(crate) fn from_list(words: &[&str]) -> Option<String> {
    let (attribute, operator, value) = match words {
        [attribute, operator] => (*attribute, *operator, None),
        [attribute, operator, value] => (*attribute, *operator, Some(*value)),
        _ => return None,
    };
    let rule = match (operator.to_ascii_uppercase().as_str(), value) {
        ("UNIQUE", _) => "unique: true".to_owned(),
        ("CLUSTER", None) => "cluster: true".to_owned(),
        ("CLUSTER" | "IS", Some(value)) => format!("is: {}", scalar(value)),
        // Marathon's argument is the number of distinct values, whereas Kelson's is the maximum
        // skew.
        ("GROUP_BY", _) => "groupBy: 1".to_owned(),
        ("MAX_PER", Some(count)) => format!("maxPer: {}", count.parse::<u32>().ok()?),
        ("LIKE", Some(regex)) => format!("like: {}", scalar(&pattern(regex)?)),
        ("UNLIKE", Some(regex)) => format!("unlike: {}", scalar(&pattern(regex)?)),
        _ => return None,
    };
    Some(format_constraint(attribute, &rule))
}

/// Translates a Docker Swarm constraint, `node.labels.disk == ssd`, or Marathon's short syntax,
/// `rack:UNIQUE`.
pub(crate) fn from_string(text: &str) -> Option<String> {
    for (operator, rule) in [("==", "is"), ("!=", "unlike")] {
        if let Some((attribute, value)) = text.split_once(operator) {
            let rule = format!("{rule}: {}", scalar(value.trim()));
            return Some(format_constraint(attribute.trim(), &rule));
        }
    }
    from_list(&text.split(':').collect::<Vec<_>>())
}

fn format_constraint(attribute: &str, rule: &str) -> String {
    let own = ["node.labels.", "node.", "@"]
        .iter()
        .find_map(|prefix| attribute.strip_prefix(*prefix));
    let name = match own.unwrap_or(attribute) {
        "hostname" => "machine",
        name => name,
    };
    format!("{{attribute: {}, {rule}}}", scalar(name))
}

/// Converts a regular expression to a wildcard pattern, if a pattern can express it.
fn pattern(regex: &str) -> Option<String> {
    let parts: Vec<&str> = regex.split(".*").collect();
    let has_regex_syntax = |part: &&str| part.contains(|c: char| "*+?^$()[]{}\\".contains(c));
    (!parts.iter().any(has_regex_syntax)).then(|| parts.join("*"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marathon_constraints_are_translated() {
        for (words, said) in [
            (vec!["rack", "UNIQUE"], "{attribute: rack, unique: true}"),
            (
                vec!["hostname", "unique"],
                "{attribute: machine, unique: true}",
            ),
            (
                vec!["@zone", "GROUP_BY", "3"],
                "{attribute: zone, groupBy: 1}",
            ),
            (vec!["rack", "CLUSTER"], "{attribute: rack, cluster: true}"),
            (
                vec!["rack", "CLUSTER", "rack-1"],
                "{attribute: rack, is: rack-1}",
            ),
            (vec!["rack", "MAX_PER", "2"], "{attribute: rack, maxPer: 2}"),
            (
                vec!["disk", "LIKE", "ssd|nvme.*"],
                r#"{attribute: disk, like: "ssd|nvme*"}"#,
            ),
            (
                vec!["disk", "UNLIKE", "1"],
                r#"{attribute: disk, unlike: "1"}"#,
            ),
        ] {
            assert_eq!(from_list(&words).as_deref(), Some(said), "{words:?}");
        }
        for words in [
            vec!["rack"],
            vec!["rack", "NEAR"],
            vec!["rack", "MAX_PER", "two"],
            vec!["disk", "LIKE", "ssd-[0-9]"],
            vec!["disk", "LIKE", "s*"],
        ] {
            assert_eq!(from_list(&words), None, "{words:?}");
        }
    }

    #[test]
    fn string_constraints_are_parsed() {
        for (text, said) in [
            (
                "node.labels.disk == ssd",
                Some("{attribute: disk, is: ssd}"),
            ),
            (
                "node.hostname!=web-1",
                Some("{attribute: machine, unlike: web-1}"),
            ),
            ("rack:UNIQUE", Some("{attribute: rack, unique: true}")),
            ("ssd", None),
        ] {
            assert_eq!(from_string(text).as_deref(), said, "{text}");
        }
    }
}
