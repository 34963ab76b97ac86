//! Capabilities: the template features that an agent supports.
//!
//! An agent advertises each as an attribute, and a template that needs one carries an implicit
//! constraint on that attribute. Offers, preemption and `apply` need no rule of their own.

use crate::interpolation::references;
use crate::placement::Constraint;
use crate::template::{DependencyClient, DnsMode, Publish, Run, TaskTemplate, Variable};

/// A feature that not every agent has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Capability {
    /// The agent attribute. It is stored in templates, so it never changes. Capabilities are
    /// checked in this order, so a prerequisite sorts first.
    pub attribute: &'static str,
    /// Completes "the agent does not support …".
    pub feature: &'static str,
    /// How an operator provides it.
    pub fix: &'static str,
}

const SUPPORTED: &str = "supported";

impl Capability {
    /// The template fields of cluster version 3 that need nothing from the host.
    pub const TEMPLATE_V3: Self = Self {
        attribute: "capability.template-v3",
        feature: "the task fields of cluster version 3",
        fix: "upgrade the agents",
    };

    /// The OCI driver.
    pub const CONTAINERS: Self = Self {
        attribute: "capability.template-v3.oci",
        feature: "containers (`run.image`)",
        fix: "install runc or crun on a node and restart its agent; a root agent also needs nftables, any other slirp4netns",
    };

    /// The process sandbox.
    pub const SANDBOX: Self = Self {
        attribute: "capability.template-v3.sandbox",
        feature: "`run.sandbox: isolated`",
        fix: "on Linux 5.12 or later, run an agent as root or enable unprivileged user namespaces",
    };

    /// Cluster DNS for processes.
    pub const CLUSTER_DNS: Self = Self {
        attribute: "capability.template-v3.dns",
        feature: "`run.dns: cluster` for processes",
        fix: "run an agent as root, or enable unprivileged user namespaces and install slirp4netns",
    };

    /// Dependencies from conda-forge.
    pub const CONDA: Self = Self {
        attribute: "capability.template-v3.conda",
        feature: "`run.dependencies` with the client `conda`",
        fix: "install micromamba, mamba or conda on a node and restart its agent",
    };

    /// Dependencies from APT.
    pub const DEBIAN: Self = Self {
        attribute: "capability.template-v3.debian",
        feature: "`run.dependencies` with the client `debian`",
        fix: "run an agent on a node with apt-get and dpkg-deb",
    };

    /// Dependencies from Maven.
    pub const MAVEN: Self = Self {
        attribute: "capability.template-v3.maven",
        feature: "`run.dependencies` with the client `maven`",
        fix: "install Java and Maven on a node and restart its agent",
    };

    /// Dependencies from pip.
    pub const PIP: Self = Self {
        attribute: "capability.template-v3.pip",
        feature: "`run.dependencies` with the client `pip`",
        fix: "install python3 with pip on a node and restart its agent",
    };

    /// The template fields of cluster version 4 that need nothing from the host.
    pub const TEMPLATE_V4: Self = Self {
        attribute: "capability.template-v4",
        feature: "the task fields of cluster version 4",
        fix: "upgrade the agents",
    };

    /// Task addresses, network policy, and filters on host ports.
    pub const TASK_NETWORK: Self = Self {
        attribute: "capability.template-v4.network",
        feature: "the task network (network policy, `ports[].publish`, `network.resolvableHostname`)",
        fix: "install nftables on a node, and upgrade or restart its agent",
    };

    /// Volumes in loop files.
    pub const ENFORCED_SIZES: Self = Self {
        attribute: "capability.template-v4.xfs",
        feature: "`enforceSize` on a volume",
        fix: "install xfsprogs on a node with loop devices, and run its agent as root",
    };

    /// The template fields of cluster version 5 that need nothing from the host.
    pub const TEMPLATE_V5: Self = Self {
        attribute: "capability.template-v5",
        feature: "the task fields of cluster version 5",
        fix: "upgrade the agents",
    };

    /// Filters on the ports that tasks bind in the node's network.
    pub const PORT_FILTER: Self = Self {
        attribute: "capability.template-v5.ports",
        feature: "`publish: cluster` or `loopback` for a task in the node's network",
        fix: "install nftables on a node, and upgrade its agent and run it as root",
    };

    /// Every capability. Simulated agents advertise all of them.
    pub const ALL: &[Self] = &[
        Self::TEMPLATE_V3,
        Self::CLUSTER_DNS,
        Self::CONTAINERS,
        Self::SANDBOX,
        Self::CONDA,
        Self::DEBIAN,
        Self::MAVEN,
        Self::PIP,
        Self::TEMPLATE_V4,
        Self::TASK_NETWORK,
        Self::ENFORCED_SIZES,
        Self::TEMPLATE_V5,
        Self::PORT_FILTER,
    ];

    /// The capability of a package manager.
    pub fn for_client(client: DependencyClient) -> Self {
        match client {
            DependencyClient::Maven => Self::MAVEN,
            DependencyClient::Pip => Self::PIP,
            DependencyClient::Conda => Self::CONDA,
            DependencyClient::Debian => Self::DEBIAN,
        }
    }

    /// The package managers that the programs of a template need.
    pub fn for_dependencies(template: &TaskTemplate) -> impl Iterator<Item = Self> {
        let all = template.runs().flat_map(|run| &run.dependencies);
        all.map(|it| Self::for_client(it.client))
    }

    /// What the driver of a template needs from the node.
    pub fn for_driver(template: &TaskTemplate) -> Option<Self> {
        match template.run.image {
            Some(_) => Some(Self::CONTAINERS),
            None => template.is_sandboxed_process().then_some(Self::SANDBOX),
        }
    }

    /// What the resolver of a template needs from the node, beyond its driver.
    pub fn for_resolver(template: &TaskTemplate) -> Option<Self> {
        let is_cluster = template.run.dns == Some(DnsMode::Cluster);
        (is_cluster && template.run.image.is_none()).then_some(Self::CLUSTER_DNS)
    }

    /// What the ports and the host name of a template need, beyond the fields that it sets.
    pub fn for_network(template: &TaskTemplate) -> Option<Self> {
        if template.network.resolvable_hostname {
            return Some(Self::TASK_NETWORK);
        }
        template
            .ports
            .iter()
            .any(|it| template.shares_number(it))
            .then_some(Self::TEMPLATE_V4)
    }

    /// What a task in the node's network needs if it asks for a restricted port. The default scope
    /// needs nothing: a node that cannot enforce it reports that.
    pub fn for_port_filter(template: &TaskTemplate) -> Option<Self> {
        let mut asked = template.ports.iter().filter_map(|it| it.publish);
        (!template.has_private_network() && asked.any(|it| it != Publish::Node))
            .then_some(Self::PORT_FILTER)
    }

    /// What `${NAME:url}` and variables that are composed with a secret need.
    pub fn for_interpolation(template: &TaskTemplate) -> Option<Self> {
        let has_filter = |text: &String| references(text).any(|it| it.1);
        let is_used = |run: &Run| {
            let files = run
                .files
                .iter()
                .filter(|it| it.template)
                .flat_map(|it| &it.content);
            files.chain(&run.args).any(has_filter)
                || run.env.values().any(|it| match it {
                    Variable::Template { template } => {
                        has_filter(template) || run.expands_secret(template)
                    }
                    Variable::Text(_) | Variable::Secret(_) => false,
                })
        };
        (template.runs().any(is_used) || template.exec_arguments().any(has_filter))
            .then_some(Self::TEMPLATE_V4)
    }

    /// The capability that an attribute stands for.
    pub fn named(attribute: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|it| it.attribute == attribute)
    }

    /// The capability that an implicit constraint requires.
    pub fn required_by(constraint: &Constraint) -> Option<Self> {
        Self::named(&constraint.attribute).filter(|it| it.constraint() == *constraint)
    }

    /// The name and value of the attribute.
    pub fn advertised(&self) -> (String, String) {
        (self.attribute.to_owned(), SUPPORTED.to_owned())
    }

    /// Whether this value of the attribute advertises the capability.
    pub fn is_advertised(value: Option<&str>) -> bool {
        value == Some(SUPPORTED)
    }

    /// The implicit constraint.
    pub fn constraint(&self) -> Constraint {
        Constraint {
            attribute: self.attribute.to_owned(),
            is: Some(SUPPORTED.to_owned()),
            ..Constraint::default()
        }
    }
}
