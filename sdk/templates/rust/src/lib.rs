use kelson_sdk::{Framework, Slots, Spec, Work};

/// Keeps some tasks running.
#[derive(serde::Deserialize, schemars::JsonSchema)]
struct MyKind {
    /// Number of tasks to run.
    #[serde(default = "one")]
    #[schemars(range(max = 1000))]
    count: u32,
}

fn one() -> u32 {
    1
}

impl Spec for MyKind {
    const COUNT: Option<&str> = Some("count");

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        Slots::count(self.count).keep(work);
        Ok(())
    }
}

kelson_sdk::export_framework!(Whole = Framework::new("my-framework", "0.1.0").kind::<MyKind>());
