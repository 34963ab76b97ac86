//! Capabilities: the template features that an agent supports.
//!
//! An agent advertises each as an attribute, and a template that needs one carries an implicit
//! constraint on that attribute. Offers, preemption and `apply` need no rule of their own.

use crate::placement::Constraint;

/// A feature that not every agent has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Capability {
    /// The agent attribute. It is stored in templates, so it never changes.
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

    /// Every capability. Simulated agents advertise all of them.
    pub const ALL: &[Self] = &[Self::TEMPLATE_V3];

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
