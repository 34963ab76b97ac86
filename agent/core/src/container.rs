//! Derives a container's network, group and environment variables from its order.

use std::collections::BTreeMap;

use kelson_model::discovery::{GROUP_SLOT, ScopedName};
use kelson_model::task_network::{GROUP, KUBERNETES_DOMAIN};

use crate::environment::{Environment, port_variable};
use crate::launch::TaskOrder;

/// Where a container finds the directory of its scheduler socket.
pub const CONTAINER_SOCKETS: &str = "/run/kelson";
/// The name of a socket that has a directory of its own.
pub const SOCKET_NAME: &str = "sock";

impl TaskOrder {
    /// Whether it runs from an image.
    pub fn is_container(&self) -> bool {
        self.template.run.image.is_some()
    }

    /// Whether it has a network namespace of its own, or of its group.
    pub fn has_private_network(&self) -> bool {
        self.template.has_private_network()
    }

    /// Whether its socket is alone in a directory, which can be mounted for it.
    pub fn has_socket_directory(&self) -> bool {
        let has_user = self.template.runs().any(|run| run.user.is_some());
        self.is_container() || self.template.is_sandboxed_process() || has_user
    }

    /// A key that is equal for the tasks of one group. A group never spans workloads, and the
    /// copy of a restore test is in none.
    pub fn group(&self) -> Option<String> {
        let group = self
            .environment
            .get(GROUP)
            .filter(|_| self.copy_of.is_none())?;
        Some([&*self.namespace, &self.kind, &self.workload, group].join(" "))
    }

    /// The short and the full host name, if the template asks for one that peers resolve.
    pub fn peer_host_name(&self) -> Option<(String, String)> {
        let own = self.name.rsplit_once('.')?.1;
        let slot = self.environment.get(GROUP_SLOT).map_or(own, String::as_str);
        let name = ScopedName {
            namespace: self.namespace.parse().ok()?,
            name: format!("{}-{slot}", self.workload),
        };
        let network = &self.template.network;
        let full = match network
            .kubernetes
            .as_ref()
            .and_then(|it| it.subdomain.as_ref())
        {
            Some(subdomain) => {
                let parent = name.sibling(subdomain).in_zone(KUBERNETES_DOMAIN);
                format!("{}.{parent}", name.name)
            }
            None => name.host_name(),
        };
        (network.resolvable_hostname && name.name.len() <= 63).then_some((name.name, full))
    }

    /// The ports that the program binds, by name.
    pub fn bound_ports(&self) -> BTreeMap<String, u16> {
        let mut bound = self.ports.clone();
        if self.has_private_network() {
            let ports = self.template.ports.iter();
            bound.extend(ports.filter_map(|it| Some((it.name.clone(), it.container_port?))));
        }
        bound
    }

    /// Replaces the variables that describe the host, if the task is a container.
    pub(crate) fn adapt_to_container(&self, host: &str, variables: &mut Environment) {
        if !self.is_container() {
            return;
        }
        // The image decides the first three, and CDI which devices are visible.
        for name in [
            "PATH",
            "HOME",
            "TMPDIR",
            "CUDA_VISIBLE_DEVICES",
            "NVIDIA_VISIBLE_DEVICES",
        ] {
            variables.remove(name);
        }
        let address = self
            .task_address
            .map_or_else(|| host.to_owned(), |it| it.to_string());
        variables.insert("KELSON_TASK_ADDRESS".to_owned(), address);
        let mut replace = |name: &str, value: String| {
            if let Some(old) = variables.get_mut(name) {
                *old = value;
            }
        };
        replace(
            "KELSON_SOCKET",
            format!("{CONTAINER_SOCKETS}/{SOCKET_NAME}"),
        );
        if self.has_private_network() {
            replace("HOST", "0.0.0.0".to_owned());
        }
        for (name, port) in self.bound_ports() {
            replace(&port_variable(&name), port.to_string());
            replace("PORT", port.to_string());
        }
    }
}
