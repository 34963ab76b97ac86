//! How to connect to an instance.

use kelson_model::discovery::ScopedName;
use kelson_model::endpoints::ServiceView;
use kelson_model::object::{Namespace, ObjectKey};
use serde::Serialize;

use crate::error::Error;
use crate::format::Connection;
use crate::instance::Instance;
use crate::options::{Values, fill, holds};

/// One line of the instructions.
#[derive(Debug, Serialize)]
pub struct ConnectionView {
    /// The heading.
    pub label: String,
    /// A DNS name with its port, a command or a text.
    pub value: String,
    /// `HOST:PORT` of the ready tasks, for clients outside the cluster.
    pub addresses: Vec<String>,
}

impl Instance {
    /// The workloads that its connection instructions name.
    ///
    /// # Errors
    /// The profile is missing or invalid.
    pub fn connection_workloads(&self) -> Result<Vec<ObjectKey>, Error> {
        let (values, lines) = (self.values()?, self.package.spec.connect.iter());
        Ok(lines.filter_map(|it| self.workload(it, &values)).collect())
    }

    /// Its connection instructions. A workload without a `service` has only its DNS name.
    ///
    /// # Errors
    /// The profile is missing or invalid.
    pub fn connections(
        &self,
        service: impl Fn(&ObjectKey) -> Option<ServiceView>,
    ) -> Result<Vec<ConnectionView>, Error> {
        let (values, namespace) = (self.values()?, &self.namespace);
        let filled = |text: &Option<String>| text.as_ref().map(|it| fill(it, &values));
        let mut views = Vec::new();
        for line in &self.package.spec.connect {
            if !holds(line.when.as_deref(), &values) {
                continue;
            }
            let mut view = ConnectionView {
                label: fill(&line.label, &values),
                value: filled(&line.text).unwrap_or_default(),
                addresses: Vec::new(),
            };
            if let Some(key) = &line.secret {
                view.value = format!("kelson secret show {}", self.secret(key).name);
                if *namespace != Namespace::default_namespace() {
                    view.value.push_str(&format!(" -n {namespace}"));
                }
            }
            if let Some(key) = self.workload(line, &values) {
                let (name, subset) = (ScopedName::from_key(&key), filled(&line.subset));
                view.value = subset
                    .as_ref()
                    .map_or(name.host_name(), |it| name.subset_host_name(it));
                if let Some(service) = service(&key) {
                    let port = filled(&line.port).unwrap_or_default();
                    view.add_ports(&service, &port, subset.as_deref());
                }
            }
            views.push(view);
        }
        Ok(views)
    }

    fn workload(&self, line: &Connection, values: &Values) -> Option<ObjectKey> {
        let workload = fill(line.workload.as_ref()?, values);
        let (kind, name) = workload.split_once('/')?;
        Some(ObjectKey::new(kind, self.namespace.clone(), name))
    }
}

impl ConnectionView {
    fn add_ports(&mut self, service: &ServiceView, port: &str, subset: Option<&str>) {
        let slots = service
            .subsets
            .iter()
            .find(|it| Some(it.label.as_str()) == subset);
        let mut service_port = None;
        for endpoint in &service.endpoints {
            let is_selected = subset.is_none()
                || slots.is_some_and(|it| it.slots.contains(&endpoint.slot.to_string()));
            for port in endpoint.ports.iter().filter(|it| it.name == port) {
                service_port = service_port.or(port.service_port);
                self.addresses
                    .extend((is_selected && endpoint.is_ready).then(|| endpoint.target(port)));
            }
        }
        self.value.extend(service_port.map(|it| format!(":{it}")));
    }
}
