//! The schema of a task template: what the kernel itself understands of a manifest, for every kind
//! whose tasks are made from one.
//!
//! It is the contract with people: every field has its default and a sentence for editors, and
//! unknown fields are refused everywhere.

use serde_json::{Value, json};

/// The `properties` of a specification that is a task template, with those that the kind adds; one
/// of the same name takes the place of the template's. `run` is to be `required`.
pub fn template(own: Value) -> Value {
    let mut fields = json!({
        "run": run(),
        "resources": resources(),
        "ports": ports(),
        "health": check("Whether a task works. A task that fails it is ended and replaced. Without it, a running task is healthy."),
        "readiness": check("Whether a task may take traffic; rollouts wait for it. Without it, as health."),
        "stop": stop(),
        "unreachable": unreachable(),
        "placement": placement(),
        "volumes": volumes(),
        "priority": priority()
    });
    if let (Value::Object(fields), Value::Object(own)) = (&mut fields, own) {
        fields.extend(own);
    }
    fields
}

fn run() -> Value {
    json!({
        "description": "What a task runs.",
        "type": "object",
        "additionalProperties": false,
        "required": ["command"],
        "properties": {
            "command": {
                "description": "A program, found on PATH or relative to workdir; never a shell.",
                "type": "string", "minLength": 1, "maxLength": 4096
            },
            "args": {
                "description": "Its arguments. ${NAME} is taken from the task's environment; $$ is a dollar.",
                "type": "array", "maxItems": 1000, "default": [],
                "items": {"type": "string", "maxLength": 131_072}
            },
            "env": {
                "description": "Added to the task's environment. Values are strings: write \"8080\", not 8080.",
                "type": "object", "maxProperties": 1000, "default": {},
                "propertyNames": {"pattern": "^[A-Za-z_][A-Za-z0-9_]*$", "maxLength": 256},
                "additionalProperties": {"type": "string", "maxLength": 131_072}
            },
            "workdir": {
                "description": "Where the program starts, inside the task's directory.",
                "type": "string", "minLength": 1, "maxLength": 1024, "default": "."
            },
            "files": {
                "description": "Files that are laid into the task's directory before the program starts.",
                "type": "array", "maxItems": 1000, "default": [],
                "items": file()
            }
        }
    })
}

fn file() -> Value {
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["path"],
        "oneOf": [{"required": ["source"]}, {"required": ["content"]}],
        "properties": {
            "path": {
                "description": "Where it goes, relative to the task's directory and never outside it.",
                "type": "string", "minLength": 1, "maxLength": 1024
            },
            "source": {
                "description": "A file of the same commit, relative to the repository's root.",
                "type": "string", "minLength": 1, "maxLength": 1024
            },
            "content": {
                "description": "The content itself.",
                "type": "string", "maxLength": 131_072
            },
            "digest": {
                "description": "The sha256 of the source; filled in from the commit.",
                "type": "string", "format": "digest"
            },
            "template": {
                "description": "Whether ${NAME} in it is replaced from the task's environment.",
                "type": "boolean", "default": false
            }
        }
    })
}

fn resources() -> Value {
    json!({
        "description": "What one task takes from its agent.",
        "type": "object", "maxProperties": 19,
        "propertyNames": {"format": "resource"},
        "additionalProperties": {
            "description": "Of anything else that some agents declare, by its name.",
            "type": ["number", "string"], "format": "amount", "minimum": 0
        },
        "default": {},
        "properties": {
            "cpus": {
                "description": "A share of processor time, with at most 3 decimals: 0.5.",
                "type": ["number", "string"], "format": "cpus", "minimum": 0, "default": "0.1"
            },
            "memory": {
                "description": "A hard limit, with a binary unit: 256Mi.",
                "type": "string", "format": "bytes", "default": "128Mi"
            },
            "disk": {
                "description": "Space in the task's directory, with a binary unit: 1Gi.",
                "type": "string", "format": "bytes", "default": "0"
            },
            "gpus": {
                "description": "Whole gpus, or a share of one. The task finds their ids in KELSON_GPUS and CUDA_VISIBLE_DEVICES.",
                "type": ["number", "string"], "format": "devices", "minimum": 0
            }
        }
    })
}

fn ports() -> Value {
    json!({
        "description": "The ports that a task listens on.",
        "type": "array", "maxItems": 32, "default": [],
        "items": {
            "type": "object",
            "additionalProperties": false,
            "required": ["name"],
            "properties": {
                "name": {
                    "description": "The task finds the number in PORT_<NAME>, in upper case, with - as _.",
                    "type": "string", "format": "port-name"
                },
                "port": {
                    "description": "A number of its own; without it, one from the agent's range.",
                    "type": "integer", "minimum": 1, "maximum": 65_535
                }
            }
        }
    })
}

fn check(description: &str) -> Value {
    let port = json!({"description": "The name of one of the task's ports.", "type": "string", "format": "port-name"});
    json!({
        "description": description,
        "type": "object",
        "additionalProperties": false,
        "oneOf": [{"required": ["http"]}, {"required": ["tcp"]}, {"required": ["command"]}],
        "properties": {
            "http": {
                "description": "GET; a status of 200 to 399 is healthy.",
                "type": "object",
                "additionalProperties": false,
                "required": ["port"],
                "properties": {
                    "port": port,
                    "path": {"description": "Begins with a slash.", "type": "string", "pattern": "^/", "maxLength": 4096, "default": "/"}
                }
            },
            "tcp": {
                "description": "A connection that is accepted is healthy.",
                "type": "object",
                "additionalProperties": false,
                "required": ["port"],
                "properties": {"port": port}
            },
            "command": {
                "description": "A program in the task's directory, with its environment; exit status 0 is healthy.",
                "type": "object",
                "additionalProperties": false,
                "required": ["command"],
                "properties": {
                    "command": {"description": "A program, never a shell.", "type": "string", "minLength": 1, "maxLength": 4096},
                    "args": {"description": "As in run.args.", "type": "array", "maxItems": 1000, "default": [], "items": {"type": "string", "maxLength": 131_072}}
                }
            },
            "interval": {"description": "Between two probes; every 100ms until the first success.", "type": "string", "format": "duration", "default": "10s"},
            "timeout": {"description": "After which a probe has failed.", "type": "string", "format": "duration", "default": "2s"},
            "grace": {"description": "From the start of the task, how long failures do not count before the first success.", "type": "string", "format": "duration", "default": "30s"},
            "failures": {"description": "After this many failures in a row, the task is unhealthy.", "type": "integer", "minimum": 1, "maximum": 1000, "default": 3}
        }
    })
}

fn stop() -> Value {
    json!({
        "description": "How a task is asked to end.",
        "type": "object",
        "additionalProperties": false,
        "default": {},
        "properties": {
            "signal": {
                "description": "The signal that asks.",
                "type": "string",
                "enum": ["SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH", "SIGKILL"],
                "default": "SIGTERM"
            },
            "grace": {
                "description": "After which everything in the task is killed.",
                "type": "string", "format": "duration", "default": "10s"
            }
        }
    })
}

fn unreachable() -> Value {
    json!({
        "description": "What becomes of a task while its agent cannot be reached.",
        "type": "object",
        "additionalProperties": false,
        "default": {},
        "properties": {
            "replaceAfter": {
                "description": "How long it is waited for before another one takes its place, at least 10s; or never, where only a person may say that its agent is gone. The old one ends when its agent is back.",
                "anyOf": [{"type": "string", "format": "duration"}, {"const": "never"}],
                "default": "1m"
            },
            "tasks": {
                "description": "What a task does once its agent has heard nothing of the kernel for 10s: it goes on, and is taken up again when the agent is back (keep); or it is ended on its machine, and another one takes its place only then (fence).",
                "type": "string", "enum": ["keep", "fence"], "default": "keep"
            }
        }
    })
}

fn volumes() -> Value {
    json!({
        "description": "What the slot of a task keeps when the task ends: each slot has volumes of its own, on the agent where its first task ran, and later tasks go there and nowhere else.",
        "type": "array", "maxItems": 16,
        "items": {
            "type": "object",
            "additionalProperties": false,
            "required": ["name", "size", "path"],
            "properties": {
                "name": {
                    "description": "Tells it from the others. A volume with another name is another one.",
                    "type": "string", "format": "name"
                },
                "size": {
                    "description": "The disk that is kept for it, with a binary unit: 10Gi. It may grow, and never shrinks.",
                    "type": "string", "format": "bytes"
                },
                "path": {
                    "description": "Where the task finds it, relative to its directory and never outside it.",
                    "type": "string", "minLength": 1, "maxLength": 1024
                }
            }
        }
    })
}

fn priority() -> Value {
    json!({
        "description": "Whose tasks come first where there is not room for all: a number, higher before lower, and 0 without one. How high it may be, the Namespace says. Below 0 they are revocable: they give way to whoever has 0 or more. A change moves no task.",
        "type": "integer", "minimum": -1000, "maximum": 1000
    })
}

fn placement() -> Value {
    json!({
        "description": "Where tasks go, by the attributes of agents.",
        "type": "object",
        "additionalProperties": false,
        "default": {},
        "properties": {
            "strategy": {
                "description": "Over as many agents as possible (spread), or on as few (pack).",
                "type": "string", "enum": ["spread", "pack"], "default": "spread"
            },
            "constraints": {
                "description": "What must hold where a task goes; each says one thing of an attribute. A change is rolled out like a new version.",
                "type": "array", "maxItems": 32, "default": [],
                "items": rule(&["is", "like", "unlike", "unique", "maxPer", "cluster", "groupBy", "with", "without"])
            },
            "preferences": {
                "description": "What should hold, the most important first; each says one thing of an attribute. A change moves no task.",
                "type": "array", "maxItems": 16, "default": [],
                "items": rule(&["is", "like", "unlike", "with", "without"])
            }
        }
    })
}

/// What is said of one attribute: exactly one of these.
fn rule(one_of: &[&str]) -> Value {
    let mut fields = json!({
        "attribute": {
            "description": "The name of an attribute. Every agent has machine, the name of its machine.",
            "type": "string", "minLength": 1, "maxLength": 256
        },
        "is": {"description": "It has this value.", "type": "string", "maxLength": 1024},
        "like": {
            "description": "Its value is like this: * stands for any characters, | stands between alternatives.",
            "type": "string", "minLength": 1, "maxLength": 1024
        },
        "unlike": {
            "description": "Its value is not like this, or the agent does not have it.",
            "type": "string", "minLength": 1, "maxLength": 1024
        },
        "unique": {"description": "Each value has one task at the most.", "type": "boolean", "const": true},
        "maxPer": {
            "description": "Each value has this many tasks at the most.",
            "type": "integer", "minimum": 1, "maximum": 20_000
        },
        "cluster": {"description": "All tasks have the same value.", "type": "boolean", "const": true},
        "groupBy": {
            "description": "Values differ by this many tasks at the most.",
            "type": "integer", "minimum": 1, "maximum": 20_000
        },
        "with": {
            "description": "A task of this workload, of the same namespace, has the same value.",
            "type": "string", "format": "workload"
        },
        "without": {
            "description": "No task of this workload, of the same namespace, has the same value.",
            "type": "string", "format": "workload"
        }
    });
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|name, _| name == "attribute" || one_of.contains(&name.as_str()));
    }
    let one_of: Vec<Value> = one_of
        .iter()
        .map(|name| json!({"required": [name]}))
        .collect();
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["attribute"],
        "oneOf": one_of,
        "properties": fields
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_template_beside_the_treaty_is_this_one() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../wit/schemas/template.json"
        );
        let schema = json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "title": "A task template",
            "description": "What a specification says of its tasks, whatever its kind, and what the kernel makes a task from. A kind's schema has these properties where a template stands, each or only some of them, beside its own; `run` is required.",
            "type": "object",
            "required": ["run"],
            "properties": template(json!({}))
        });
        let text = format!("{}\n", serde_json::to_string_pretty(&schema).unwrap());
        if std::env::var_os("KELSON_BLESS").is_some() {
            std::fs::write(path, &text).unwrap();
        }
        assert!(
            text == std::fs::read_to_string(path).unwrap(),
            "what manifests say of a task has changed; if that is meant, run this test with KELSON_BLESS=1"
        );
    }
}
