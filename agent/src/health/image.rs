//! Turns an image's HEALTHCHECK into a probe.

use kelson_agent_core::{LaunchPlan, Probe, ProbeKind, ProbeTiming, TaskOrder};
use kelson_images::Image;
use kelson_model::quantity::Millis;
use kelson_model::template::Check;

use crate::layout::Layout;
use crate::restart::read_images;

/// Docker's default interval and timeout.
const DEFAULT_PERIOD: Millis = Millis(30_000);

/// Completes a plan with the checks of the image, if it is pulled, or else with the default one.
pub(crate) fn add_image_checks(layout: &Layout, order: &TaskOrder, plan: &mut LaunchPlan) {
    let template = &order.template;
    for (check, probe) in [
        (&template.health, &mut plan.health),
        (&template.readiness, &mut plan.readiness),
    ] {
        if let Some(check) = check.as_ref().filter(|it| it.image) {
            let images = read_images(&layout.task(order.task));
            *probe = images.last().and_then(|it| image_probe(check, it));
        }
    }
    if plan.health.is_none() && plan.readiness.is_none() {
        plan.readiness = order.default_readiness();
    }
}

/// The probe of a check with `image: true`; `None` if the image has no HEALTHCHECK.
fn image_probe(check: &Check, image: &Image) -> Option<Probe> {
    let own = image.config.healthcheck.as_ref()?;
    let mut command = own.command().into_iter();
    let kind = ProbeKind::Command {
        program: command.next()?,
        arguments: command.collect(),
    };
    let time = |nanos: Option<i64>| {
        u64::try_from(nanos? / 1_000_000)
            .ok()
            .filter(|it| *it > 0)
            .map(Millis)
    };
    let (mut merged, unset) = (check.clone(), Check::default());
    if check.interval == unset.interval {
        merged.interval = time(own.interval).unwrap_or(DEFAULT_PERIOD);
    }
    if check.timeout == unset.timeout {
        merged.timeout = time(own.timeout).unwrap_or(DEFAULT_PERIOD);
    }
    if check.failures == unset.failures
        && let Some(retries @ 1..) = own.retries
    {
        merged.failures = u32::try_from(retries).unwrap_or(u32::MAX);
    }
    if check.grace == unset.grace {
        // Docker's first failures take whole intervals, and images rely on that time to start.
        let retries = merged.interval.0.saturating_mul(merged.failures.into());
        merged.grace = Millis(
            time(own.start_period)
                .map_or(0, |it| it.0)
                .saturating_add(retries),
        );
    }
    Some(Probe {
        kind,
        timing: ProbeTiming::from(&merged),
    })
}
