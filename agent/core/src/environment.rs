//! Builds a task's environment and interpolates `${NAME}` in its arguments and files.

use std::collections::BTreeMap;

use kelson_model::agent::Devices;
use kelson_model::id::TaskId;
use kelson_model::interpolation::{InterpolationToken, StrayDollar, split_filter, tokenize};
use kelson_model::resources::GPUS;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// All but the unreserved characters of RFC 3986, so that a value fits any part of a URL.
pub(crate) const URL_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Maximum length of an interpolated string, in bytes.
pub(crate) const MAX_INTERPOLATED: usize = 4 << 20;

/// The environment of a task: names and values, in order.
pub type Environment = BTreeMap<String, String>;

/// A string could not be interpolated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InterpolateError {
    /// The name is not in the task's environment.
    #[error("${{{name}}} is not in the task's environment; available variables: {known}")]
    Unknown {
        /// The unknown name.
        name: String,
        /// The available names, without `PATH`, `HOME` and `TMPDIR`.
        known: String,
    },
    /// `${` without `}`.
    #[error("'${{' without '}}' in '{0}'; write $$ for a literal dollar sign")]
    Unclosed(String),
    /// A `$` followed by neither `$` nor `{`.
    #[error(
        "a single '$' in '{0}'; write $$ for a literal dollar sign, or ${{NAME}} for a variable"
    )]
    Dollar(String),
    /// The result would be too long.
    #[error("the expanded string is longer than {MAX_INTERPOLATED} bytes")]
    TooLong,
}

/// The inputs of a task's environment, apart from its own `env`.
#[derive(Debug, Clone, Copy)]
pub struct EnvironmentInputs<'a> {
    /// The task.
    pub task: TaskId,
    /// Its slot in the workload, if known.
    pub slot: Option<u32>,
    /// Its namespace, `shop/checkout`.
    pub namespace: &'a str,
    /// The address that it binds to.
    pub host: &'a str,
    /// The task's work directory: its HOME and TMPDIR.
    pub home: &'a str,
    /// The agent's search path for programs.
    pub path: &'a str,
    /// The socket for messages to and from its scheduler, if any.
    pub socket: Option<&'a str>,
    /// Port numbers by name.
    pub ports: &'a BTreeMap<String, u16>,
    /// Its devices, by the names of their resources.
    pub devices: &'a Devices,
}

/// Names the variable that holds the number of a port: `http-admin` is in `PORT_HTTP_ADMIN`.
pub fn port_variable(name: &str) -> String {
    let upper = name.to_ascii_uppercase().replace('-', "_");
    format!("PORT_{upper}")
}

/// Names the variable that holds the ids of devices: those of `gpus` are in `KELSON_GPUS`.
fn device_variable(resource: &str) -> String {
    let upper = resource.to_ascii_uppercase().replace(['-', '.'], "_");
    format!("KELSON_{upper}")
}

impl EnvironmentInputs<'_> {
    /// Builds a task's environment. Nothing is inherited, and the task's own `env` is applied last,
    /// verbatim.
    pub fn environment(&self, env: &Environment) -> Environment {
        let mut base = Environment::new();
        for (resource, ids) in self.devices {
            let ids = ids.join(",");
            if resource == GPUS {
                // Read by CUDA programs and by the NVIDIA container runtime.
                base.insert("CUDA_VISIBLE_DEVICES".to_owned(), ids.clone());
                base.insert("NVIDIA_VISIBLE_DEVICES".to_owned(), ids.clone());
            }
            base.insert(device_variable(resource), ids);
        }
        base.insert("PATH".to_owned(), self.path.to_owned());
        base.insert("HOME".to_owned(), self.home.to_owned());
        base.insert("TMPDIR".to_owned(), self.home.to_owned());
        base.insert("HOST".to_owned(), self.host.to_owned());
        base.insert("KELSON_HOST_ADDRESS".to_owned(), self.host.to_owned());
        base.insert("KELSON_TASK_ID".to_owned(), self.task.to_string());
        base.insert("KELSON_NAMESPACE".to_owned(), self.namespace.to_owned());
        if let Some(slot) = self.slot {
            base.insert("KELSON_SLOT".to_owned(), slot.to_string());
        }
        if let Some(socket) = self.socket {
            base.insert("KELSON_SOCKET".to_owned(), socket.to_owned());
        }
        for (name, number) in self.ports {
            let variable = port_variable(name);
            base.insert(format!("KELSON_HOST_{variable}"), number.to_string());
            base.insert(variable, number.to_string());
        }
        if let (1, Some(number)) = (self.ports.len(), self.ports.values().next()) {
            base.insert("PORT".to_owned(), number.to_string());
        }
        base.extend(
            env.iter()
                .map(|(name, value)| (name.clone(), value.clone())),
        );
        base
    }
}

/// Replaces `${NAME}` with the task's variable NAME, and `$$` with `$`.
///
/// # Errors
/// A name is unknown, a brace is missing, a `$` stands alone, or the result is too long. Nothing
/// silently expands to an empty string.
pub fn interpolate(text: &str, environment: &Environment) -> Result<String, InterpolateError> {
    let excerpt = || text.chars().take(60).collect::<String>();
    let mut out = String::with_capacity(text.len());
    for piece in tokenize(text) {
        match piece {
            Ok(InterpolationToken::Text(text)) => out.push_str(text),
            Ok(InterpolationToken::Dollar) => out.push('$'),
            Ok(InterpolationToken::Name(reference)) => {
                let (name, is_encoded) = split_filter(reference);
                let value = environment
                    .get(name)
                    .ok_or_else(|| unknown(name, environment))?;
                match is_encoded {
                    true => out.extend(utf8_percent_encode(value, URL_ESCAPED)),
                    false => out.push_str(value),
                }
            }
            Err(StrayDollar::Unclosed) => return Err(InterpolateError::Unclosed(excerpt())),
            Err(StrayDollar::Alone) => return Err(InterpolateError::Dollar(excerpt())),
        }
        if out.len() > MAX_INTERPOLATED {
            return Err(InterpolateError::TooLong);
        }
    }
    Ok(out)
}

fn unknown(name: &str, environment: &Environment) -> InterpolateError {
    let known: Vec<&str> = environment
        .keys()
        .map(String::as_str)
        .filter(|known| !matches!(*known, "PATH" | "HOME" | "TMPDIR"))
        .take(20)
        .collect();
    InterpolateError::Unknown {
        name: name.chars().take(80).collect(),
        known: known.join(", "),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use proptest::prelude::*;

    fn environment_with(ports: &[(&str, u16)], env: &[(&str, &str)]) -> Environment {
        let ports = ports
            .iter()
            .map(|(name, port)| ((*name).to_owned(), *port))
            .collect();
        let env = env
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        EnvironmentInputs {
            task: TaskId(7),
            slot: Some(2),
            namespace: "shop",
            host: "127.0.0.1",
            home: "/d/work",
            path: "/bin",
            socket: Some("/d/socket"),
            ports: &ports,
            devices: &Devices::new(),
        }
        .environment(&env)
    }

    #[test]
    fn device_ids_are_exported_and_gpus_also_set_the_nvidia_variables() {
        let ids = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect();
        let devices = Devices::from([
            ("gpus".to_owned(), ids(&["a", "b"])),
            ("task-id".to_owned(), ids(&["c"])),
            ("usb.keys".to_owned(), ids(&["d"])),
        ]);
        let environment = EnvironmentInputs {
            task: TaskId(7),
            slot: None,
            namespace: "shop",
            host: "127.0.0.1",
            home: "/d/work",
            path: "/bin",
            socket: None,
            ports: &BTreeMap::new(),
            devices: &devices,
        }
        .environment(&Environment::new());
        for (name, value) in [
            ("KELSON_GPUS", "a,b"),
            ("CUDA_VISIBLE_DEVICES", "a,b"),
            ("NVIDIA_VISIBLE_DEVICES", "a,b"),
            ("KELSON_USB_KEYS", "d"),
            ("KELSON_TASK_ID", "tsk_7"),
        ] {
            assert_eq!(
                environment.get(name).map(String::as_str),
                Some(value),
                "{name}"
            );
        }
    }

    #[test]
    fn the_tasks_env_overrides_the_standard_variables() {
        let environment = environment_with(
            &[("http-admin", 20_000)],
            &[("HOME", "/x"), ("PRICE", "$5")],
        );
        let expected: Environment = [
            ("HOME", "/x"),
            ("HOST", "127.0.0.1"),
            ("KELSON_HOST_ADDRESS", "127.0.0.1"),
            ("KELSON_HOST_PORT_HTTP_ADMIN", "20000"),
            ("KELSON_NAMESPACE", "shop"),
            ("KELSON_SLOT", "2"),
            ("KELSON_SOCKET", "/d/socket"),
            ("KELSON_TASK_ID", "tsk_7"),
            ("PATH", "/bin"),
            ("PORT", "20000"),
            ("PORT_HTTP_ADMIN", "20000"),
            ("PRICE", "$5"),
            ("TMPDIR", "/d/work"),
        ]
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
        assert_eq!(environment, expected);
    }

    #[test]
    fn port_is_set_only_with_exactly_one_port() {
        let environment = environment_with(&[("a", 1), ("b", 2)], &[]);
        assert!(!environment.contains_key("PORT"));
        assert!(!environment_with(&[], &[]).contains_key("PORT"));
    }

    #[test]
    fn an_unknown_name_is_an_error_that_lists_the_available_ones() {
        let error =
            interpolate("${PROT_HTTP}", &environment_with(&[("http", 1)], &[])).unwrap_err();
        assert!(error.to_string().contains("PORT_HTTP"), "{error}");
        let empty = Environment::new();
        assert!(matches!(
            interpolate("${A", &empty),
            Err(InterpolateError::Unclosed(_))
        ));
        assert!(matches!(
            interpolate("$A", &empty),
            Err(InterpolateError::Dollar(_))
        ));
        assert_eq!(interpolate("a$$b$${c}", &empty).unwrap(), "a$b${c}");
    }

    proptest! {
        #[test]
        fn escaped_dollars_round_trip(text in ".{0,60}") {
            let doubled = text.replace('$', "$$");
            prop_assert_eq!(interpolate(&doubled, &Environment::new()).unwrap(), text);
        }

        #[test]
        fn values_are_not_interpolated_again(value in ".{0,30}") {
            let environment: Environment = [("A".to_owned(), value.clone())].into_iter().collect();
            prop_assert_eq!(interpolate("<${A}>", &environment).unwrap(), format!("<{value}>"));
        }
    }
}
