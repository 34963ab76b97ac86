//! The columns of the operations that have many.

/// The columns of `launch`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "each column is documented in wit/")]
pub struct LaunchColumns {
    pub group: Vec<u32>,
    pub workload: Vec<u64>,
    pub generation: Vec<u64>,
    pub template: Vec<u32>,
    pub slot: Vec<u32>,
    pub offer: Vec<u32>,
}

/// The columns of `launch-environment`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "each column is documented in wit/")]
pub struct EnvironmentColumns {
    pub row: Vec<u32>,
    pub name: Vec<String>,
    pub value: Vec<String>,
}

/// The columns of `launch-resources`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "each column is documented in wit/")]
pub struct SizeColumns {
    pub row: Vec<u32>,
    pub name: Vec<String>,
    pub amount: Vec<u64>,
}

/// The columns of `demand` and `change-demand`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "each column is documented in wit/")]
pub struct DemandColumns {
    pub key: Vec<u64>,
    pub workload: Vec<u64>,
    pub generation: Vec<u64>,
    pub template: Vec<u32>,
    pub count: Vec<u32>,
    pub placement: Vec<u32>,
    pub priority: Vec<i32>,
}
