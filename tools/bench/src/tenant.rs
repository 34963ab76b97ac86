//! Who wants tasks: a namespace here, and a framework of Mesos in the yardstick.

use std::collections::BTreeMap;

use anyhow::Result;
use kelson_model::object::{DesiredObject, Namespace};
use kelson_model::quantity::{Bytes, MilliCpus};
use serde_json::{Value, json};

use crate::mesos::{Amounts, Framework, Launched, Mesos};
use crate::service::service_with;

/// Somebody who wants tasks.
#[derive(Debug, Clone)]
pub struct Tenant {
    /// Where its Services are. Those below one namespace of the first level share a role of Mesos.
    pub namespace: Namespace,
    /// How much its role of Mesos weighs; its namespace does where a revision says so, too.
    pub weight: u64,
    /// How many Services it has.
    pub services: usize,
    /// How many tasks each of them has.
    pub tasks: u64,
    /// What each task takes.
    pub cpus: MilliCpus,
    /// Likewise.
    pub memory: Bytes,
    /// What must hold where tasks go, of each Service by its number; Mesos knows nothing of it.
    pub constraints: fn(usize) -> Value,
    /// How many tasks its framework of Mesos launches from one offer, at most.
    pub of_offer: u64,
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
            of_offer: 100,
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

    /// Lets frameworks of Mesos launch the same tasks, on so many agents that have this each.
    #[must_use]
    pub fn in_mesos(tenants: &[Tenant], agents: usize, amounts: Amounts) -> Launched {
        let mut mesos = Mesos::default();
        mesos.add_agents(agents, amounts);
        let mut roles: BTreeMap<&str, usize> = BTreeMap::new();
        for tenant in tenants {
            let name = tenant.namespace.as_str();
            let name = name.split('/').next().unwrap_or(name);
            let role = *roles
                .entry(name)
                .or_insert_with(|| mesos.add_role(tenant.weight, [0; 2]));
            mesos.add_framework(Framework {
                role,
                tasks: tenant.all_tasks(),
                shape: [tenant.cpus.0, tenant.memory.0 >> 20],
                of_offer: tenant.of_offer,
            });
        }
        mesos.run()
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_tenant_wants_the_same_here_and_in_the_yardstick() {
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
        let launched = Tenant::in_mesos(&tenants, 10, [8000, 30 << 10]);
        assert_eq!((launched.tasks, wanted), (300, 300));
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
