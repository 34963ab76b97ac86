//! A namespace and the Services that a workload submits in it.

use anyhow::Result;
use kelson_model::object::{DesiredObject, Namespace};
use kelson_model::quantity::{Bytes, MilliCpus};
use serde_json::{Value, json};

use crate::service::service_with;

/// A tenant that requests tasks.
#[derive(Debug, Clone)]
pub struct Tenant {
    /// Where its Services are.
    pub namespace: Namespace,
    /// Its fair-share weight, which applies only if the workload declares the namespace.
    pub weight: u64,
    /// How many Services it has.
    pub services: usize,
    /// How many tasks each of them has.
    pub tasks: u64,
    /// What each task takes.
    pub cpus: MilliCpus,
    /// Likewise.
    pub memory: Bytes,
    /// The placement constraints of each Service, by its number.
    pub constraints: fn(usize) -> Value,
}

impl Tenant {
    /// One with so many Services of so many tasks, of 0.02 cpus and 15 MiB each.
    ///
    /// # Errors
    /// When that is no name of a namespace.
    pub fn new(namespace: &str, services: usize, tasks: u64) -> Result<Tenant> {
        Ok(Tenant {
            namespace: namespace.parse()?,
            weight: 1,
            services,
            tasks,
            cpus: MilliCpus(20),
            memory: Bytes(15 << 20),
            constraints: |_| json!([]),
        })
    }

    /// How many tasks it wants in all.
    #[must_use]
    pub fn all_tasks(&self) -> u64 {
        self.services as u64 * self.tasks
    }

    /// Its Services.
    pub fn objects(&self) -> impl Iterator<Item = DesiredObject> + '_ {
        let resources = json!({
            "cpus": self.cpus.to_string(),
            "memory": self.memory.to_string(),
            "disk": "0",
        });
        (0..self.services).map(move |number| {
            let name = format!("service-{number}");
            let constraints = (self.constraints)(number);
            let fields = json!({
                "resources": resources,
                "placement": {"constraints": constraints},
            });
            service_with(self.namespace.clone(), &name, self.tasks, &fields)
        })
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_services_of_a_tenant_add_up_to_its_task_count() {
        let tenants: Vec<Tenant> = ["a", "b/c", "b/d"]
            .map(|name| Tenant::new(name, 2, 50).unwrap())
            .into();
        let objects = tenants.iter().flat_map(Tenant::objects);
        let instances = objects.map(|object| {
            assert_eq!(object.spec.pointer("/resources/cpus"), Some(json!("0.02")));
            object.spec.pointer("/instances").unwrap().as_u64().unwrap()
        });
        let wanted: u64 = tenants.iter().map(Tenant::all_tasks).sum();
        assert_eq!(instances.sum::<u64>(), wanted);
        assert_eq!(wanted, 300);
    }

    #[test]
    fn each_service_has_the_constraints_of_its_number() {
        let tenant = Tenant {
            constraints: |number| json!([{"attribute": "machine", "is": number.to_string()}]),
            ..Tenant::new("a", 2, 1).unwrap()
        };
        let asked = tenant.objects();
        let asked = asked.map(|object| object.spec.pointer("/placement/constraints/0/is"));
        let asked: Vec<Option<Value>> = asked.collect();
        assert_eq!(asked, [Some(json!("0")), Some(json!("1"))]);
    }
}
